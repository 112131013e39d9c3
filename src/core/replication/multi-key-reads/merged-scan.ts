import { probe } from '../../../base/platform/code-probe.ts'
import { compareBytes, equalBytes } from '../../../base/protocol/bytes.ts'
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
import type { WriteBackCache } from '../../storage/cache/write-back-cache.ts'
import type { NodeReplicas } from '../node-replicas.ts'
import type { Replica } from '../replica.ts'
import { ok, type ReplyContent, type Responder } from '../replies.ts'

/** The size limit of the entries in a reply. The first entry is always sent. */
export const REPLY_BYTES_MAX = 4 * 1024 * 1024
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
  /** If set, gets the page in place of `responder`, except a page of a single key read. */
  readonly onPage?: (served: ServedPage) => void
}

export type KeyCounts = Pick<WriteBackCache, 'countFirstKeys'>

interface MergedScanDeps {
  readonly nodeReplicas: NodeReplicas
  readonly cache: KeyCounts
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
 * Answers one `merged-scan`. The keys that are cached give a bound before which the first entries
 * must lie. A group that is known to have no key before it is not read, and no group is read beyond
 * it. Any bound is correct, because the reply tells where its pages end.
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
   * Reads the beginning of `scan`, with `share` entries of each group whose keys are not cached.
   */
  read({ scan, share }: Pick<MergedScanRequest, 'scan' | 'share'>, onPages: Round['done']): void {
    const { cache, nodeReplicas, read } = this.#deps
    const { reverse, entriesMax } = scan
    for (const part of this.#parts) {
      if (!part.replica?.tryRead()) part.replica = undefined
      part.served = undefined
      part.entriesMax = share
    }
    const parts = this.#parts.filter(({ replica }) => replica !== undefined)
    const groups = parts.map(({ replica }) => (replica as Replica).group)
    const [gte, lt] = dataSpan(scan)
    const { bound, counts } = cache.countFirstKeys(groups, { gte, lt, reverse }, entriesMax)
    const round = { scan, bound: bound && userKeyOf(bound), done: onPages, hasRepeated: false }
    const { start, end } = scan
    const bounded = reverse
      ? { ...scan, start: round.bound ?? start }
      : { ...scan, end: round.bound ?? end }
    let at = 0
    const readPart = (part: Part, replica: Replica, done: () => void): void => {
      const count = counts[at++]
      const { transactions, applied, keyCount } = replica.state
      const hasHolds = transactions.holdsAny && transactions.heldIn(bounded).length > 0
      if ((count === 0 || keyCount === 0) && !hasHolds && replica.tryRead()) {
        const isEventual = this.#consistency === 'eventual'
        const waitMs = isEventual ? nodeReplicas.followerReads.stalenessMs(replica) : 0
        part.served = { page: EMPTY_PAGE, applied: applied.index, waitMs }
        return done()
      }
      // A read of the store goes beyond the bound, so that later scans find more keys cached.
      if (count !== undefined) part.entriesMax = entriesMax
      const request = count === undefined ? { ...scan, entriesMax: part.entriesMax } : bounded
      read(this.#scanOf(part, replica, request, done))
    }
    this.#forEach(parts, readPart, () => this.#merge(round))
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
