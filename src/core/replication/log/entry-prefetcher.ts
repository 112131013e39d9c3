import { probe } from '../../../base/platform/code-probe.ts'
import type { Entry, Index } from '../../raft/types.ts'
import { decodeBody, keepCommands, takeCommands } from '../../state/log-entry.ts'
import type { LogState } from '../../state/log-state.ts'
import type { UsedRow } from '../../state/rows.ts'
import { rowsUsedBy } from '../../state/used-rows.ts'
import type { WriteBackCache } from '../../storage/cache/write-back-cache.ts'

/** The rows of this many entries are fetched at once. */
const AHEAD_ENTRIES = 32
/**
 * With more committed entries than this waiting, they are applied although that blocks. A follower
 * with a slow disk then receives no further ones, and cannot run out of memory.
 */
const BACKLOG_BYTES_MAX = 16 * 1024 * 1024
/** The memory of an entry without its data. */
const ENTRY_BYTES = 256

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
    const { index } = entries[at] as Entry
    const first = at + Math.max(0, this.#lastStarted + 1 - index)
    for (const entry of entries.slice(first, at + AHEAD_ENTRIES)) this.#start(entry, states)
    if (!this.#fetching.has(index)) return false
    let bytes = 0
    for (let i = at + 1; i < entries.length && bytes <= BACKLOG_BYTES_MAX; i++)
      bytes += ENTRY_BYTES + (entries[i] as Entry).data.length
    return bytes <= BACKLOG_BYTES_MAX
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
