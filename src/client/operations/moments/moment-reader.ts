import { assert } from '../../../base/platform/assert.ts'
import type { Cancel } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import type { Coroutine } from '../../../base/platform/coroutine.ts'
import { Semaphore, type Slot } from '../../../base/platform/semaphore.ts'
import {
  type BackupReply,
  type Cut,
  type CutRow,
  QUERY_KEYS_MAX,
  type RowsQuery,
  type ScanRowsQuery
} from '../../../base/protocol/backup/query.ts'
import { definedFields } from '../../../base/protocol/backup/records.ts'
import { compareBytes } from '../../../base/protocol/bytes.ts'
import type { OrFailure } from '../../../base/protocol/errors.ts'
import { type GroupId, groupOfPartition, partitionOfGroup } from '../../../base/protocol/ids.ts'
import { partitionOf } from '../../../base/protocol/keys/partitioning.ts'
import {
  type KeySpan,
  keyAfter,
  type ScanEntry,
  type ScanPage,
  type ScanRequest
} from '../../../base/protocol/reads/scan.ts'
import type { CallOf, OnOutcome } from '../../routing/calls/types.ts'
import { type ScanContext, ScanStream, type StreamQuery } from '../scans/scan.ts'
import { allGroups, callAll } from './call-all.ts'
import type { BackupContext, Moment } from './cut.ts'

export interface MomentEntry extends ScanEntry {
  /** The earlier backup has this version of the key, so the value is left out. */
  readonly isKnown?: true
}

export type EntriesOutcome = OrFailure<{ readonly entries: readonly (MomentEntry | undefined)[] }>

interface ReadOptions {
  readonly timeoutMs: number
  /** `Cut.settledUpTo` of each partition in an earlier backup; empty for a full backup. */
  readonly knownUpTo: readonly number[]
}

/** Few and small reads keep the nodes responsive to other requests. */
const READS_MIN = 4
const ENTRIES_MAX = 512
/** On a long link, one read is in flight for each such part of the round trip. */
const READ_INTERVAL_MS = 15
/** A node rejects further concurrent reads. */
const READS_MAX = 16
/** More reads than READS_MIN must fit into this, or large values would time out on a thin link. */
const WINDOW_BYTES = 4 * 1024 * 1024
/** The memory of an entry besides its key and value. */
const ENTRY_BYTES = 384
/** In shorter pages, the cost of each request would dominate. */
const ENTRIES_MIN = 22
/** Below every revision, including the 0 of a page. */
const NOTHING_KNOWN = -1
const WHOLE = { reverse: false, keysOnly: false, consistency: 'strong' } as const
const EVERYTHING = { start: new Uint8Array(0), end: undefined } as const

/**
 * Reads the data as of a backup's point in time, in key order. It supplies the pages that a
 * ScanStream requests.
 */
export class MomentReader {
  readonly #context: BackupContext
  readonly #moment: Moment
  readonly #options: ReadOptions
  readonly #committed: ReadonlySet<string>
  readonly #limiter = new Semaphore(READS_MIN)
  #largestReplyBytes = 1
  #isLinkShort = false

  constructor(context: BackupContext, moment: Moment, options: ReadOptions) {
    this.#context = context
    this.#moment = moment
    this.#options = options
    this.#committed = new Set(moment.cuts.flatMap(({ committed }) => committed))
  }

  /** The entries of the stream are MomentEntry objects. */
  keys(span: KeySpan = EVERYTHING): ScanStream {
    return this.scan({ ...WHOLE, groups: allGroups(this.#moment.cuts.length), span })
  }

  scan(query: StreamQuery, owner?: RowsQuery['owner']): ScanStream {
    return new ScanStream(this.scanContext(owner), query, this.#options)
  }

  /** Streams the entry of one key, if it exists. */
  key(key: Uint8Array): ScanStream {
    const span = { start: key, end: keyAfter(key) }
    return this.scan({ ...WHOLE, groups: [this.#groupOf(key)], span, limit: 1 })
  }

  /** Streams the pages of the Redis collection at `key`. Their keys are their numbers, as u64. */
  pages(key: Uint8Array, pageSet: string): ScanStream {
    return this.scan({ ...WHOLE, groups: [this.#groupOf(key)], span: EVERYTHING }, { key, pageSet })
  }

  /** Reads the entries of `keys`, in their order. */
  *getMany(keys: readonly Uint8Array[], timeoutMs: number): Coroutine<EntriesOutcome> {
    const { id, prefix } = this.#moment
    const entries: (MomentEntry | undefined)[] = keys.map(() => undefined)
    const unread = Map.groupBy(keys.entries(), ([, key]) => this.#groupOf(key))
    while (unread.size > 0) {
      const calls = Array.from(unread, ([group, rest]) => {
        // Take from the end, where removing is cheap.
        const next = rest.slice(-QUERY_KEYS_MAX).map(([, key]) => key)
        const query = { type: 'keys', id, prefix, keys: next.reverse() } as const
        return { kind: 'backup', group, query } as const
      })
      const all = yield* callAll<'backup'>(this.#context, calls, timeoutMs)
      if (!all.ok) return all
      for (const { group, reply } of all.results) {
        const rest = unread.get(group) ?? []
        for (const row of rowsOf(reply).rows) {
          const [index] = rest.pop() as [number, Uint8Array]
          entries[index] = this.#entryOf(group, row, NOTHING_KNOWN)
        }
        if (rest.length === 0) unread.delete(group)
      }
    }
    return { ok: true, entries }
  }

  /** The context for one ScanStream. A backup is read only forwards, and with its values. */
  scanContext(owner?: RowsQuery['owner']): ScanContext {
    const { clock, timers } = this.#context
    /**
     * How many rows to request from each group. It follows the size of the last reply, because a
     * node reads that many rows from disk even if fewer fit into the reply.
     */
    const entriesMax = new Map<GroupId, number>()
    const call: ScanContext['call'] = ({ group, scan }, { timeoutMs }, done) => {
      const query = this.#queryOf(group, scan, owner, entriesMax.get(group) ?? scan.entriesMax)
      return this.#read({ kind: 'backup', group, query }, timeoutMs, (outcome) => {
        if (!outcome.ok) return done(outcome)
        const { rows, next } = rowsOf(outcome.reply)
        this.#resizeWindow(rows)
        const isFull = rows.length >= query.entriesMax
        entriesMax.set(group, Math.ceil((rows.length + 1) * (isFull ? 2 : 1.125)))
        const knownUpTo = owner === undefined ? query.knownUpTo : NOTHING_KNOWN
        const entries = rows
          .map((row) => this.#entryOf(group, row, knownUpTo))
          .filter((entry) => entry !== undefined)
        const page = query.type === 'scan' ? { entries, next } : pageBefore(scan.end, entries, next)
        done({ ok: true, kind: 'scan', page, group, applied: outcome.applied, stalenessMs: 0 })
      })
    }
    return { call, clock, timers, entryBytes: () => this.#entryBytes }
  }

  /**
   * A snapshot shares its process with a program, so it trades some speed for memory. Where round
   * trips are cheap it buffers half as many entries: most are then garbage before they reach V8's
   * old generation, where they would keep their replies in memory until a full collection.
   */
  get #entryBytes(): number {
    if (!this.#moment.isSnapshot) return 0
    return this.#isLinkShort ? 2 * ENTRY_BYTES : ENTRY_BYTES
  }

  #groupOf(key: Uint8Array): GroupId {
    return groupOfPartition(partitionOf(key, this.#moment.cuts.length))
  }

  #resizeWindow(rows: readonly CutRow[]): void {
    let bytes = 0
    for (const { key, stored } of rows) bytes += key.length + (stored?.content.value.length ?? 0)
    this.#largestReplyBytes = Math.max(this.#largestReplyBytes, bytes)
    const wanted = this.#moment.roundTripMs / READ_INTERVAL_MS
    const allowed = Math.min(READS_MAX, WINDOW_BYTES / this.#largestReplyBytes)
    this.#limiter.capacity = Math.max(READS_MIN, Math.floor(Math.min(wanted, allowed)))
  }

  #queryOf(
    group: GroupId,
    { start, end, reverse, keysOnly, bytesMax }: ScanRequest,
    owner: RowsQuery['owner'],
    entries: number
  ): RowsQuery | ScanRowsQuery {
    const { id, prefix, isSnapshot } = this.#moment
    const knownUpTo = this.#options.knownUpTo[partitionOfGroup(group)] ?? 0
    const entriesMax = Math.min(
      ENTRIES_MAX,
      entries,
      isSnapshot ? Math.max(ENTRIES_MIN, Math.ceil(bytesMax / this.#entryBytes)) : entries
    )
    const query = { id, prefix, owner, start, knownUpTo, entriesMax, bytesMax }
    if (isSnapshot) return { type: 'scan', ...query, end, reverse, keysOnly }
    assert(!reverse, 'a backup cannot be read in reverse')
    return { type: 'rows', ...query }
  }

  /**
   * The timeout excludes the time spent waiting for the concurrency limiter. It grows with the
   * window, whose replies share the link and may all be larger than those that have widened it.
   */
  #read(call: CallOf<'backup'>, timeoutMs: number, done: OnOutcome<'backup'>): Cancel {
    const { clock } = this.#context
    let cancel: Cancel = () => this.#limiter.release(slot)
    const send = (): void => {
      const windows = Math.ceil(this.#limiter.capacity / READS_MIN)
      const options = { timeoutMs: windows * timeoutMs, queues: true }
      const sentAt = clock.monotonic()
      cancel = () => {}
      cancel = this.#context.call<'backup'>(call, options, (outcome) => {
        this.#isLinkShort ||= outcome.ok && clock.monotonic() - sentAt < READ_INTERVAL_MS
        this.#limiter.release(slot)
        done(outcome)
        this.#limiter.grantQueued()
      })
    }
    const slot = this.#limiter.acquire(send) as Slot
    if (slot.state === 'granted') send()
    return () => cancel()
  }

  #entryOf(
    group: GroupId,
    { key, stored, intent }: CutRow,
    knownUpTo: number
  ): MomentEntry | undefined {
    const { time } = this.#moment.cuts[partitionOfGroup(group)] as Cut
    const isCommitted = intent !== undefined && this.#committed.has(intent.transaction)
    if (isCommitted) probe('operations: a committed intent is part of a backup')
    const version = isCommitted ? intent.next : stored
    if (version === undefined) return undefined
    const { revision, content } = version
    const { expiresAt } = content
    if (expiresAt !== undefined && expiresAt <= time) return undefined
    if (revision <= knownUpTo) return { key, revision, value: content.value, isKnown: true }
    const entry = { key, revision, ...definedFields(content) }
    return expiresAt === undefined ? entry : { ...entry, expiresInMs: expiresAt - time }
  }
}

function rowsOf(reply: BackupReply): Extract<BackupReply, { readonly type: 'rows' }> {
  assert(reply.type === 'rows', `expected rows, got ${reply.type}`)
  return reply
}

/** Cuts a page off at `end`, because a query for rows has no upper bound. */
function pageBefore(
  end: Uint8Array | undefined,
  entries: readonly MomentEntry[],
  next: Uint8Array | undefined
): ScanPage {
  if (end === undefined) return { entries, next }
  const isBefore = (key: Uint8Array): boolean => compareBytes(key, end) < 0
  return {
    entries: entries.filter(({ key }) => isBefore(key)),
    next: next !== undefined && isBefore(next) ? next : undefined
  }
}
