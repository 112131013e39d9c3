import { probe } from '../../../base/platform/code-probe.ts'
import { SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import type { Entry, Index, Message } from '../../raft/types.ts'
import { decodeBody, keepCommands, takeCommands } from '../../state/log/log-entry.ts'
import type { LogState } from '../../state/log-state.ts'
import type { UsedRow } from '../../state/rows/rows.ts'
import { rowsUsedBy } from '../../state/used-rows.ts'
import type { WriteBackCache } from '../../storage/write-back-cache.ts'

/** The rows of this many entries are fetched at once. */
const AHEAD_ENTRIES = 32
const BACKLOG_BYTES_MAX = 16 * 1024 * 1024
/** The memory of an entry without its data. */
const ENTRY_BYTES = 256

/**
 * Whether a follower must drop `message`, because too many committed entries wait for their rows.
 * To the leader it looks lost. A leader's own backlog is limited by the admission of writes.
 */
export function exceedsBacklog(waiting: readonly Entry[], message: Message): boolean {
  if (message.type !== 'append' || message.entries.length === 0) return false
  let bytes = 0
  for (const { data } of waiting) bytes += ENTRY_BYTES + data.length
  return bytes > BACKLOG_BYTES_MAX
}

/**
 * While reads wait for the disk, fetches the rows of committed entries on other threads before they
 * are applied. That changes only when an entry is applied, and never its effect.
 */
export class EntryPrefetcher {
  readonly #cache: Pick<WriteBackCache, 'isCold' | 'prefetch'>
  readonly #onFetched: () => void
  readonly #fetching = new Set<Index>()
  #lastStarted: Index = 0

  constructor(cache: Pick<WriteBackCache, 'isCold' | 'prefetch'>, onFetched: () => void) {
    this.#cache = cache
    this.#onFetched = onFetched
  }

  /** Whether `entries[at]`, which is next to be applied, should wait for its rows. */
  holdsBack(entries: readonly Entry[], at: number, states: LogState): boolean {
    if (this.#fetching.size === 0 && !this.#cache.isCold) return false
    // The leader of the cluster takes its map for current once it has committed an entry.
    if (states.group === SYSTEM_GROUP) return false
    const { index } = entries[at] as Entry
    const first = at + Math.max(0, this.#lastStarted + 1 - index)
    for (const entry of entries.slice(first, at + AHEAD_ENTRIES)) this.#start(entry, states)
    return this.#fetching.has(index)
  }

  #start(entry: Entry, states: LogState): void {
    const { index } = entry
    this.#lastStarted = index
    const done = (): void => {
      this.#fetching.delete(index)
      this.#onFetched()
    }
    if (entry.kind !== 'command' || !this.#cache.prefetch(rowsOf(entry, states), done)) return
    probe('replication: the rows of an entry are fetched ahead')
    this.#fetching.add(index)
  }
}

function rowsOf({ data }: Entry, states: LogState): UsedRow[] {
  const body = decodeBody(data)
  const commands = takeCommands(data, body)
  keepCommands(data, commands)
  const rows = commands.flatMap((command, i) => {
    const state = states.get(body.groups?.[i] ?? states.group)
    return command && state ? rowsUsedBy(command, state) : []
  })
  // A transaction also names the partitions of other logs.
  return rows.filter(({ group }) => states.get(group) !== undefined)
}
