import { probe } from '../../../base/platform/code-probe.ts'
import { compareBytes, equalBytes } from '../../../base/protocol/bytes.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { encodeMergedReply, type MergedScanRequest } from '../../../base/protocol/merged-scan.ts'
import type { Consistency } from '../../../base/protocol/request.ts'
import {
  decodeScanPage,
  encodeScanPage,
  keyAfter,
  type ScanEntry,
  type ScanPage,
  type ScanRequest
} from '../../../base/protocol/scan.ts'
import type { Index } from '../../raft/types.ts'
import { dataSpan, userKeyOf } from '../../state/row-keys.ts'
import type { RangePage } from '../../storage/cache/range-read.ts'
import type { WriteBackCache } from '../../storage/cache/write-back-cache.ts'
import type { NodeReplicas } from '../node-replicas.ts'
import type { Replica } from '../replica.ts'
import { ok, type ReplyContent, type Responder } from '../replies.ts'
import { type IndexedRows, readIndexedRows } from './indexed-rows.ts'

/** The size limit of the entries in a reply. The first entry is always sent. */
export const REPLY_BYTES_MAX = 4 * 1024 * 1024
const INDEX_ENTRIES_MAX = 1_024
const EMPTY_PAGE: ScanPage = { entries: [], next: undefined }
const NO_BYTES = new Uint8Array(0)

export interface ServedPage {
  readonly page: ScanPage
  readonly applied: Index
  /** The staleness of an `eventual` read. */
  readonly waitMs: number
}

/** A page of each group, or undefined if it is not served. Only entries before `next` count. */
export interface MergedPages {
  readonly served: readonly (ServedPage | undefined)[]
  readonly next: Uint8Array | undefined
  /** The entries of all pages before `next`, in any order. */
  readonly entries: readonly ScanEntry[]
}

/** One read of all groups. */
interface Round {
  readonly scan: ScanRequest
  readonly bound: Uint8Array | undefined
  readonly done: (pages: MergedPages) => void
  hasRepeated: boolean
}

export interface Scan {
  readonly replica: Replica
  readonly request: ScanRequest
  readonly consistency: Consistency
  /** The minimum applied index of a `session` scan. */
  readonly index: Index
  readonly responder: Responder
  /** All rows of the requested span as they are now, if the caller has just read them. */
  readonly rows?: RangePage | undefined
  /** If set, gets the page in place of `responder`, except a page of a single key read. */
  readonly onPage?: (served: ServedPage) => void
}

export type IndexedKeys = Pick<WriteBackCache, 'readFirstKeys' | 'keyIndex'>

interface MergedScanDeps {
  readonly nodeReplicas: NodeReplicas
  readonly cache: IndexedKeys
  /** Reads a page of a replica that is current enough. */
  readonly read: (scan: Scan) => void
}

interface Part {
  readonly index: Index
  /** Undefined if the group is not served. */
  replica: Replica | undefined
  served: ServedPage | undefined
  entriesMax: number
}

/**
 * Answers one `merged-scan`. The key index names the first keys of all groups, so a group without
 * any is not read at all. While the index is incomplete, each group is read by itself. The pages
 * may end anywhere, because the reply tells where.
 */
export class MergedScan {
  readonly #deps: MergedScanDeps
  readonly #request: MergedScanRequest
  readonly #consistency: Consistency
  readonly #responder: Responder
  readonly #parts: readonly Part[]

  constructor(
    deps: MergedScanDeps,
    request: MergedScanRequest,
    consistency: Consistency,
    responder: Responder
  ) {
    this.#deps = deps
    this.#request = request
    this.#consistency = consistency
    this.#responder = responder
    this.#parts = request.groups.map(({ group, applied }) => {
      const replica = deps.nodeReplicas.get(group)
      const readable = replica?.tryRead() && replica
      return { index: applied, replica: readable, served: undefined, entriesMax: request.share }
    })
  }

  /** Calls `done` when the replicas are current enough to be read. */
  confirm(done: () => void): void {
    const { scan } = this.#request
    this.#forEach(
      this.#parts,
      (part, replica, end) => {
        const { consistency, responder, index } = this.#scanOf(part, replica, scan, end)
        replica.read(consistency, responder, end, index)
      },
      done
    )
  }

  /** Runs `work` for the parts that are still served, and `done` when each has called `end`. */
  #forEach(
    parts: readonly Part[],
    work: (part: Part, replica: Replica, end: () => void) => void,
    done: () => void
  ): void {
    let remaining = 1
    const end = (): void => {
      if (--remaining === 0) done()
    }
    for (const part of parts) {
      if (part.replica === undefined) continue
      remaining++
      work(part, part.replica, end)
    }
    end()
  }

  #scanOf(part: Part, replica: Replica, request: ScanRequest, end: () => void): Scan {
    const onPage = (served: ServedPage): void => {
      part.served = served
      end()
    }
    const respond = ({ outcome, body, applied, waitMs }: ReplyContent): void => {
      if (outcome === 'ok') return onPage({ page: decodeScanPage(body), applied, waitMs })
      part.replica = undefined
      part.served = undefined
      end()
    }
    const responder = { respond, isExpired: this.#isExpired }
    return {
      replica,
      request,
      consistency: this.#consistency,
      index: part.index,
      responder,
      onPage
    }
  }

  readonly #isExpired = (now: number): boolean => this.#responder.isExpired(now)

  /**
   * Reads the beginning of `scan`. Without the key index, it reads `share` entries of each group.
   */
  read({ scan, share }: Pick<MergedScanRequest, 'scan' | 'share'>, onPages: Round['done']): void {
    const { cache, nodeReplicas } = this.#deps
    const groups: GroupId[] = []
    for (const { replica } of this.#parts) if (replica !== undefined) groups.push(replica.group)
    const [gte, lt] = dataSpan(scan)
    // The index also has the keys of the node's other partitions, and the system group has none.
    const factor = Math.max(1, (nodeReplicas.replicaCount - 1) / Math.max(1, groups.length))
    const limit = Math.min(INDEX_ENTRIES_MAX, Math.ceil(factor * scan.entriesMax))
    const part = scan.keysOnly ? 'head' : 'whole'
    cache.readFirstKeys(
      groups,
      { range: { gte, lt, reverse: scan.reverse }, limit, part },
      (keys) => {
        if (nodeReplicas.isStopped) return
        const replicas = new Map<GroupId, Replica>()
        for (const one of this.#parts) {
          if (one.replica?.tryRead()) replicas.set(one.replica.group, one.replica)
          else one.replica = undefined
          one.served = undefined
          one.entriesMax = share
        }
        const rows = keys && readIndexedRows(keys, replicas, scan)
        const bound = rows?.bound && userKeyOf(rows.bound)
        this.#readGroups({ scan, bound, done: onPages, hasRepeated: false }, rows)
      }
    )
  }

  #readGroups(round: Round, indexed: IndexedRows | undefined): void {
    const { nodeReplicas, read } = this.#deps
    const { scan, bound } = round
    const { start, end } = scan
    const bounded = scan.reverse
      ? { ...scan, start: bound ?? start }
      : { ...scan, end: bound ?? end }
    const readPart = (part: Part, replica: Replica, done: () => void): void => {
      const { transactions, applied, keyCount } = replica.state
      const rows = indexed?.of(replica.group)
      const hasHolds = transactions.holdsAny && transactions.heldIn(bounded).length > 0
      if ((rows?.entries.length === 0 || keyCount === 0) && !hasHolds && replica.tryRead()) {
        const isEventual = this.#consistency === 'eventual'
        const waitMs = isEventual ? nodeReplicas.followerReads.stalenessMs(replica) : 0
        part.served = { page: EMPTY_PAGE, applied: applied.index, waitMs }
        return done()
      }
      if (rows !== undefined) part.entriesMax = scan.entriesMax
      const request = rows === undefined ? { ...scan, entriesMax: part.entriesMax } : bounded
      read({ ...this.#scanOf(part, replica, request, done), rows })
    }
    this.#forEach(this.#parts, readPart, () => this.#merge(round))
  }

  #merge(round: Round): void {
    let next = round.bound
    for (const { served } of this.#parts) {
      const own = served?.page.next
      if (own !== undefined && (next === undefined || this.#order(own, next) < 0)) next = own
    }
    const entries: ScanEntry[] = []
    for (const { served } of this.#parts) entries.push(...this.#before(next, served?.page))
    const isShort = entries.length < round.scan.entriesMax
    if (isShort && next !== undefined && this.#repeatFull(round, next)) return
    round.done({ served: this.#parts.map(({ served }) => served), next, entries })
  }

  reply(merged: MergedPages): void {
    const { scan } = this.#request
    const next = this.#limit(merged.entries) ?? merged.next
    const pages = merged.served.map((served) => {
      if (served === undefined) return undefined
      const { page, applied, waitMs } = served
      const own = this.#before(next, page)
      const isEmpty = own.length === 0 && page.observedExpiry === undefined
      const body = isEmpty ? NO_BYTES : encodeScanPage({ ...page, entries: own, next: undefined })
      return { applied, waitMs, body }
    })
    const end = scan.reverse ? scan.start : scan.end
    const isLast = next === undefined || (end !== undefined && this.#order(next, end) >= 0)
    this.#responder.respond(ok(0, encodeMergedReply({ next: isLast ? undefined : next, pages })))
  }

  /** Once, reads more of the groups whose share has ended the pages at `next`. */
  #repeatFull(round: Round, next: Uint8Array): boolean {
    const { scan } = round
    const full = this.#parts.filter(({ served, entriesMax }) => {
      const { entries, next: own } = served?.page ?? EMPTY_PAGE
      const isFull = entries.length === entriesMax && entriesMax < scan.entriesMax
      return isFull && own !== undefined && equalBytes(own, next)
    })
    if (round.hasRepeated || full.length === 0) return false
    probe('replication: a merged scan reads more of one group')
    round.hasRepeated = true
    this.#forEach(
      full,
      (part, replica, end) => this.#deps.read(this.#scanOf(part, replica, scan, end)),
      () => this.#merge(round)
    )
    return true
  }

  /** The bound that cuts `entries` to the limits of the reply, if they exceed one. */
  #limit(entries: readonly ScanEntry[]): Uint8Array | undefined {
    const { reverse, entriesMax } = this.#request.scan
    let bytes = 0
    for (const { key, value } of entries) bytes += key.length + value.length
    if (entries.length <= entriesMax && bytes <= REPLY_BYTES_MAX) return undefined
    bytes = 0
    const first = entries
      .toSorted((a, b) => this.#order(a.key, b.key))
      .find(({ key, value }, i) => {
        bytes += key.length + value.length
        return i === entriesMax || (i > 0 && bytes > REPLY_BYTES_MAX)
      })
    return first && reverse ? keyAfter(first.key) : first?.key
  }

  /** The entries of `page` that a page ending at `next` has. */
  #before(next: Uint8Array | undefined, { entries }: ScanPage = EMPTY_PAGE): readonly ScanEntry[] {
    if (next === undefined || entries.length === 0) return entries
    const { reverse } = this.#request.scan
    return entries.filter(({ key }) => compareBytes(key, next) < 0 !== reverse)
  }

  /** Compares in the direction of the scan. */
  #order(a: Uint8Array, b: Uint8Array): number {
    return this.#request.scan.reverse ? compareBytes(b, a) : compareBytes(a, b)
  }
}
