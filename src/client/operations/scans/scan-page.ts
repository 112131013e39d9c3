import type { Cancel } from '../../../base/platform/clock.ts'
import { type Coroutine, suspend } from '../../../base/platform/coroutine.ts'
import { equalBytes } from '../../../base/protocol/bytes.ts'
import type { OrFailure } from '../../../base/protocol/errors.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { SCAN_ENTRIES_MAX } from '../../../base/protocol/limits.ts'
import type { KeySpan, ScanEntry } from '../../../base/protocol/reads/scan.ts'
import type { CallResults, ScannedGroup } from '../../routing/calls/types.ts'
import { startOperation } from '../requests.ts'
import {
  MERGED_LIMIT_MAX,
  type ScanContext,
  type ScanQuery,
  ScanStream,
  type StreamOptions,
  type StreamQuery
} from './scan.ts'

/** The limit on rounds of requests per page. Unevenly spread keys can require several rounds. */
const ROUNDS_MAX = 4
/** After this many rounds of requests that find no key, an empty page is returned. */
const EMPTY_ROUNDS_MAX = 1_000

/** One page across all groups. The entries of each group come from one point in time. */
export type MergedPage = OrFailure<{
  readonly entries: readonly ScanEntry[]
  /** The span that remains to be read; undefined at the end. */
  readonly rest: KeySpan | undefined
  readonly groups: readonly ScannedGroup[]
  readonly stalenessMs: number
}>

type PageQuery = ScanQuery & { readonly limit: number }

interface GroupPage {
  readonly result: CallResults['scan']
  /** Whether a request for more entries would get more. */
  readonly mayGrow: boolean
}

/** Reads the first entries of a scan. `done` is called once, also after cancellation. */
export function scanPage(
  context: ScanContext,
  query: PageQuery,
  options: StreamOptions,
  done: (page: MergedPage) => void
): Cancel {
  const deadline = context.clock.monotonic() + options.timeoutMs
  return startOperation(new PageRounds(context, query).read({ ...options, deadline }), done)
}

/**
 * Repeats the first round of a ScanStream until it yields enough entries. To continue the stream
 * instead would show a group at two points in time.
 */
class PageRounds {
  readonly #context: ScanContext
  /** The pages of single groups that the next round uses again. */
  readonly #pages = new Map<GroupId, GroupPage>()
  /** The groups that have more than their share of the keys. */
  readonly #dense = new Set<GroupId>()
  readonly #observed = new Map<GroupId, ScannedGroup>()
  #query: PageQuery
  #stalenessMs = 0
  #hasMergedPages = false
  #rounds = 0
  #emptyRounds = 0

  constructor(context: ScanContext, query: PageQuery) {
    this.#context = context
    this.#query = query
  }

  *read(options: StreamOptions): Coroutine<MergedPage> {
    const { clock, timers } = this.#context
    const { limit } = this.#query
    // Only the first round asks for merged pages.
    let merging = limit <= MERGED_LIMIT_MAX ? this.#context.merging : undefined
    for (; ; merging = undefined) {
      const context = { clock, timers, call: this.#callGroup, merging }
      const query = { ...this.#query, isOneRound: true, onRead: this.#onRead }
      const stream = new ScanStream(context, query, options)
      const batch = yield* stream.read()
      if (!batch.ok) return batch
      const [{ entries }, { rest }] = [batch, stream]
      if (entries.length >= limit || rest === undefined || !this.#planRound(entries.length, rest)) {
        const groups = [...this.#observed.values()]
        return { ok: true, entries, rest, groups, stalenessMs: this.#stalenessMs }
      }
      yield* suspend((done) => timers.soon(done))
    }
  }

  /** After a round with `count` entries. Returns false if no rounds are left or none would help. */
  #planRound(count: number, rest: KeySpan): boolean {
    if (this.#hasMergedPages) {
      // Merged pages end early if values are large, or keys have expired or are being written.
      this.#hasMergedPages = false
      return true
    }
    if (count === 0) {
      this.#query = { ...this.#query, span: rest }
      this.#pages.clear()
      return ++this.#emptyRounds <= EMPTY_ROUNDS_MAX
    }
    const bound = (this.#query.reverse ? rest.end : rest.start) as Uint8Array
    const before = this.#dense.size
    for (const [group, { result, mayGrow }] of this.#pages) {
      const { next } = result.page
      if (!mayGrow || next === undefined || !equalBytes(next, bound)) continue
      this.#pages.delete(group)
      this.#dense.add(group)
    }
    return ++this.#rounds < ROUNDS_MAX && this.#dense.size > before
  }

  readonly #callGroup: ScanContext['call'] = (operation, options, done) => {
    const { group, scan } = operation
    const known = this.#pages.get(group)
    if (known !== undefined) {
      done(known.result)
      return () => {}
    }
    const maximum = Math.min(this.#query.limit, SCAN_ENTRIES_MAX)
    const entriesMax = this.#dense.has(group) ? maximum : scan.entriesMax
    const sized = { ...operation, scan: { ...scan, entriesMax } }
    return this.#context.call(sized, options, (result) => {
      if (result.ok) {
        const mayGrow = result.page.entries.length >= entriesMax && entriesMax < maximum
        this.#pages.set(group, { result, mayGrow })
      }
      done(result)
    })
  }

  readonly #onRead: NonNullable<StreamQuery['onRead']> = (groups, { kind, stalenessMs }) => {
    this.#hasMergedPages ||= kind === 'merged-scan'
    for (const { group, applied, observedExpiry } of groups)
      this.#observed.set(group, { group, applied, observedExpiry })
    this.#stalenessMs = Math.max(this.#stalenessMs, stalenessMs)
  }
}
