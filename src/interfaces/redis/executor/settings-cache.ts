import { spawn } from '../../../base/platform/coroutine.ts'
import type { Failure } from '../../../base/protocol/errors.ts'
import type { CallContext } from '../../../client/operations/call-context.ts'
import { KeyLayout, NO_PLACEMENTS } from '../../../client/redis/key-layout.ts'
import {
  DEFAULT_SETTINGS,
  readSettings,
  type Settings,
  type SettingsOutcome,
  updateSettings
} from '../../../client/redis/settings.ts'
import { CALL_OPTIONS } from './partition-client.ts'

type Done = (failed: Failure | undefined) => void

/** Updates do not pile up during an outage, because each begins with a read. */
const UPDATE_OPTIONS = { ...CALL_OPTIONS, waiter: { isAbandoned: false } }

/**
 * This node's copy of the Redis settings. A database's placement (one partition or spread) never
 * changes once set, so a command needs a refresh only if this copy has no placement for its
 * database.
 */
export class SettingsCache {
  settings = DEFAULT_SETTINGS
  /** The layout's partition count is a placeholder until the first refresh. */
  layout = new KeyLayout(NO_PLACEMENTS, 1)
  readonly #context: CallContext
  readonly #partitions: () => number
  #applied = 0
  #nextRefresh: Done[] = []

  constructor(context: CallContext, partitions: () => number) {
    this.#context = context
    this.#partitions = partitions
  }

  /** Whether the keys of the database can be located without a refresh. */
  knows(database: number): boolean {
    return this.#applied > 0 && !this.layout.isUnset(database)
  }

  /** Reads the settings as of some moment after this call. The calls of a turn share one read. */
  refresh(done: Done): void {
    if (this.#nextRefresh.push(done) > 1) return
    this.#context.timers.soon(() => {
      const waiting = this.#nextRefresh.splice(0)
      spawn(readSettings(this.#context, CALL_OPTIONS), (outcome) => {
        const failed = this.#adopt(outcome)
        for (const each of waiting) each(failed)
      })
    })
  }

  update(change: (settings: Settings) => Settings, done: Done): void {
    spawn(updateSettings(this.#context, UPDATE_OPTIONS, change), (outcome) =>
      done(this.#adopt(outcome))
    )
  }

  #adopt(outcome: SettingsOutcome): Failure | undefined {
    if (!outcome.ok) return outcome.failure
    if (outcome.applied < this.#applied) return undefined
    this.#applied = outcome.applied
    this.settings = outcome.settings
    this.layout = new KeyLayout(outcome.settings.placements, this.#partitions())
    return undefined
  }
}
