import { Malformed } from '../../base/protocol/bytes.ts'
import { type Failure, failure, type OrFailure } from '../../base/protocol/errors.ts'
import type { GroupId } from '../../base/protocol/ids.ts'
import type { Confirmation } from '../../base/protocol/reads/read.ts'
import { backOff } from '../routing/calls/retry.ts'
import type { CallOf, CallOutcome, RequestOptions } from '../routing/calls/types.ts'
import type { RequestRouter } from '../routing/request-router.ts'
import { toBytes } from './byte-string.ts'
import { newCall, type Outcome } from './call.ts'
import { KeyLayout, type RedisKey } from './key-layout.ts'
import { decodeOutcomes, encodeProgram, encodeQuery, type Program } from './messages.ts'
import { type Argv, isArrayReply, type Reply } from './reply.ts'
import {
  DEFAULT_SETTINGS,
  readSettings,
  type SettingsOutcome,
  updateSettings,
  withPlacement
} from './settings.ts'

/** Data commands that use only `key`. Their total size must not exceed 8 MiB. */
export interface KeyCommands extends RedisKey {
  readonly commands: readonly Argv[]
  readonly isWrite: boolean
}

export type Fallible<T> = OrFailure<{ readonly value: T }>

type Router = Pick<RequestRouter, 'call' | 'clock' | 'timers' | 'random' | 'view'>
type Done = (replies: Fallible<readonly Reply[]>) => void

interface Attempt {
  readonly request: KeyCommands
  readonly options: RequestOptions
  readonly deadline: number
  readonly done: Done
  retries: number
}

const HELD = failure('contention', 'transactions kept the key locked until the timeout')
export const TOO_LARGE = failure('invalid_argument', 'the value is too large for one reply')

/**
 * Sends Redis commands from the client library or the HTTP API to the key's leader, which runs them
 * atomically and exactly once. These writes raise no keyspace events.
 */
export class RemoteRedis {
  readonly #router: Router
  #layout: KeyLayout | undefined

  constructor(router: Router) {
    this.#router = router
  }

  /**
   * `done` gets one reply per command. If the whole call is refused, every command gets the same
   * error reply.
   */
  call(request: KeyCommands, options: RequestOptions, done: Done): void {
    const router = this.#router
    const deadline = router.clock.monotonic() + options.timeoutMs
    const attempt = { request, options, deadline, done, retries: 0 }
    const onSettings = (outcome: SettingsOutcome): void => {
      if (!outcome.ok) return done(outcome)
      const partitions = router.view?.map.settings.partitions ?? 1
      this.#layout = new KeyLayout(outcome.settings.placements, partitions)
      this.#send(attempt, this.#layout)
    }
    if (this.#layout?.isUnset(request.database) === false) this.#send(attempt, this.#layout)
    else if (!request.isWrite) readSettings(router, options, onSettings)
    else
      updateSettings(
        router,
        options,
        (all) => withPlacement(all, request.database, 'single'),
        onSettings
      )
  }

  #send(attempt: Attempt, layout: KeyLayout): void {
    const { database, key, commands, isWrite } = attempt.request
    const call = { ...newCall(database, commands, ''), watched: [] }
    const settings = { ...DEFAULT_SETTINGS, placements: layout.placements }
    const operation = programOperation(
      layout.groupOf(database, key),
      { settings, runs: [[call]] },
      !isWrite
    )
    this.#router.call(operation, this.#optionsOf(attempt), (outcome) => {
      const answer = decodeAnswer(outcome, decodeOutcomes)
      if (answer.ok) this.#onOutcome(attempt, layout, answer.value[0]?.[0])
      else attempt.done(answer)
    })
  }

  #onOutcome(attempt: Attempt, layout: KeyLayout, outcome: Outcome | undefined): void {
    const { request, deadline, done } = attempt
    const { clock, timers, random } = this.#router
    const fail = (failed: Failure): void => done({ ok: false, failure: failed })
    if (outcome?.type === 'completed') {
      const { reply } = outcome
      done({ ok: true, value: isArrayReply(reply) ? reply : request.commands.map(() => reply) })
    } else if (outcome?.type !== 'held') fail(TOO_LARGE)
    else {
      // The key is blocked by a transaction or an uncommitted expiry. Read it before retrying,
      // because a strong read commits the expiry.
      const read = { kind: 'get', key: toBytes(outcome.storedKey), consistency: 'strong' } as const
      this.#router.call(read, this.#optionsOf(attempt), (result) => {
        const waitMs = backOff(attempt.retries++, random)
        if (!result.ok) fail(result.failure)
        else if (clock.monotonic() + 2 * waitMs >= deadline) fail(HELD)
        else timers.after(waitMs, () => this.#send(attempt, layout))
      })
    }
  }

  #optionsOf({ options, deadline }: Attempt): RequestOptions {
    return { ...options, timeoutMs: Math.max(1, deadline - this.#router.clock.monotonic()) }
  }
}

export function programOperation(
  group: GroupId,
  program: Program,
  isReadOnly: boolean,
  confirmation?: Confirmation
): CallOf<'evaluate' | 'evaluate-write'> {
  return isReadOnly
    ? { kind: 'evaluate', group, body: encodeQuery({ type: 'read', program, confirmation }) }
    : {
        kind: 'evaluate-write',
        group,
        operation: { type: 'evaluate', program: encodeProgram(program) }
      }
}

export function decodeAnswer<T>(
  outcome: CallOutcome<'evaluate'>,
  decode: (body: Uint8Array) => T
): Fallible<T> {
  if (!outcome.ok) return outcome
  try {
    return { ok: true, value: decode(outcome.body) }
  } catch (error) {
    return malformedAnswer(error)
  }
}

/** Any error other than Malformed is a bug, and is thrown again. */
export function malformedAnswer(error: unknown): Fallible<never> {
  if (!(error instanceof Malformed)) throw error
  const message = `the leader sent a malformed reply: ${error.message}`
  return { ok: false, failure: failure('unknown_outcome', message, 'unknown') }
}
