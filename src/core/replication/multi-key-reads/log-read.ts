import { probe } from '../../../base/platform/code-probe.ts'
import {
  LOG_REPLY,
  type LogRead,
  type LogReply,
  type Verdict
} from '../../../base/protocol/commit/log-read.ts'
import {
  type AnchoredTransaction,
  isStampedRange
} from '../../../base/protocol/commit/transaction.ts'
import { groupOfPartition } from '../../../base/protocol/ids.ts'
import { groupsIn, includesAll } from '../../../base/protocol/keys/partition-set.ts'
import { partitionOf } from '../../../base/protocol/keys/partitioning.ts'
import { SCAN_PAGE, type ScanPage } from '../../../base/protocol/reads/scan.ts'
import { ScannedSpans } from '../../state/log/recent-writes.ts'
import { runUnlessDamaged } from '../../state/rows/damage.ts'
import { transactionName } from '../../state/rows/row-keys.ts'
import { isAtFollower } from '../follower-reads.ts'
import type { IntentResolver } from '../partition/intent-resolver.ts'
import type { Replica, ReplicaLog } from '../replica.ts'
import { ok, type Responder } from '../replies.ts'
import { objectionOfApplied, writersIn } from '../writes/validation.ts'
import { type KeyAtIndex, readAtOneIndex } from './get-many.ts'
import { forEachThen, REPLY_BYTES_MAX } from './merged-scan.ts'
import type { Scans } from './scans.ts'

/** With intents of more transactions than this, the reads count as changed. */
const STATUS_QUERIES_MAX = 64

const isAhead = (read: KeyAtIndex | undefined): boolean => read?.isAhead === true

export interface LogReadDeps {
  readonly scans: Scans
  readonly resolver: IntentResolver
  readonly partitions: number
  readonly onKeysRead: (reads: LogReply['reads']) => void
}

/**
 * Answers one `log-read`, once ReadIndex has confirmed its log. The stamp is taken before any page
 * is read, so a change that a page lacks has a higher one.
 */
export class LogReader {
  readonly #deps: LogReadDeps
  readonly #replica: Replica
  /** Only this log is confirmed, even if the partition of `#replica` moves. */
  readonly #log: ReplicaLog
  readonly #request: LogRead
  readonly #responder: Responder

  constructor(deps: LogReadDeps, replica: Replica, request: LogRead, responder: Responder) {
    this.#deps = deps
    this.#replica = replica
    this.#log = replica.log
    this.#request = request
    this.#responder = responder
  }

  /** A committed intent is resolved first. Otherwise its own RESOLVE would outdate the scan. */
  start(): void {
    const { scans, checks } = this.#request
    if (scans.length + checks.length === 0) return void runUnlessDamaged(() => this.#readKeysOnly())
    const spans = scans.map(({ scan: { start, end } }) => ({ start, end, stamp: 0 }))
    const writers = spans.length === 0 ? [] : writersIn(this.#log, new ScannedSpans(spans))
    const redirect = (): void => this.#responder.respond(this.#replica.notLeader())
    if (writers.length + checks.length > 0 && !this.#log.isLeader) return redirect()
    forEachThen(
      new Set(writers.map(([group]) => this.#log.get(group) as Replica)),
      ({ intentWaits }, end) => intentWaits.afterCommitted(this.#responder, end, redirect),
      () => void runUnlessDamaged(() => this.#read(writers.length === 0))
    )
  }

  /** The usual request, which needs none of the waits of `#read`. */
  #readKeysOnly(): void {
    const { stamp, partitionSet: partitions, release } = this.#log.states
    const reads = this.#readKeys()
    const isAtomic = !release && !reads.some(isAhead)
    this.#respond({
      partitions,
      stamp,
      isAtomic,
      reads,
      pages: [],
      scanned: [],
      verdict: 'current'
    })
  }

  #readKeys(): readonly (KeyAtIndex | undefined)[] {
    const log = this.#log
    if (log.isLeader) log.recentWrites()
    const isFollower = isAtFollower(this.#replica, this.#responder)
    const { partitions } = this.#deps
    const reads = readAtOneIndex(log, this.#request.keys, { partitions, isFollower })
    this.#deps.onKeysRead(reads)
    return reads
  }

  #respond(reply: LogReply): void {
    this.#responder.respond(ok(this.#replica.state.applied.index, LOG_REPLY.encode(reply)))
  }

  #read(hasNoIntents: boolean): void {
    const log = this.#log
    const { scans } = this.#request
    const { stamp, partitionSet } = log.states
    const reads = this.#readKeys()
    // A commit that is too old would end the pessimistic locks, and so the transaction's turn.
    if (this.#responder.holder !== undefined && log.isLeader)
      log.recentWrites().follow(
        scans.map(({ scan }) => scan),
        stamp
      )
    const pages: (ScanPage | undefined)[] = scans.map(() => undefined)
    const scanned = new Set<Replica>()
    let bytes = 0
    const readPage = (
      [i, { partitions, ...query }]: [number, LogRead['scans'][number]],
      end: () => void
    ): void => {
      if (!includesAll(partitionSet, partitions)) return end()
      const replicas = groupsIn(partitions).map((group) => log.get(group))
      if (!replicas.every((one) => one !== undefined)) return end()
      for (const replica of replicas) scanned.add(replica)
      this.#deps.scans.readPage(replicas, query, this.#responder, (page) => {
        bytes += page ? SCAN_PAGE.size(page) : 0
        if (bytes <= REPLY_BYTES_MAX) pages[i] = page
        end()
      })
    }
    this.#judge((verdict) =>
      forEachThen(scans.entries(), readPage, () => {
        // A split or a release raises no stamp, but lets another log write the partitions.
        const { states } = log
        const isUnchanged =
          states.stamp === stamp && states.partitionSet === partitionSet && !states.release
        this.#respond({
          partitions: partitionSet,
          stamp,
          isAtomic:
            hasNoIntents && isUnchanged && !pages.includes(undefined) && !reads.some(isAhead),
          reads,
          pages,
          scanned: Array.from(scanned, ({ group, state }) => ({
            group,
            applied: state.applied.index
          })),
          verdict
        })
      })
    )
  }

  /** An intent is no change while its transaction has not committed, which its anchor knows. */
  #judge(done: (verdict: Verdict) => void): void {
    if (this.#request.checks.length === 0) return done('current')
    const intents: AnchoredTransaction[] = []
    let verdict = this.#verdictOnKeys(intents) ?? this.#verdictOnRanges(intents) ?? 'current'
    const writers = new Map(intents.map((ref) => [transactionName(ref), ref]))
    if (writers.size > STATUS_QUERIES_MAX) verdict = 'moved'
    const ask = (ref: AnchoredTransaction, end: () => void): void =>
      this.#deps.resolver.queryStatus(ref, (status) => {
        probe('replication: a check of reads meets an intent')
        if (status !== 'pending' && status !== 'aborted') verdict = 'moved'
        end()
      })
    forEachThen(verdict === 'current' ? writers.values() : [], ask, () =>
      runUnlessDamaged(() => done(verdict))
    )
  }

  #verdictOnKeys(intents: AnchoredTransaction[]): Verdict | undefined {
    const log = this.#log
    for (const check of this.#request.checks) {
      if (check.type !== 'revision') continue
      const { key, revision } = check
      const replica = log.get(groupOfPartition(partitionOf(key, this.#deps.partitions)))
      const view = replica?.tryRead()
      if (replica === undefined || view === undefined || view.lossOf(key)) return 'unknown'
      const intent = replica.state.transactions.intentOn(key)
      // The reader has got the value of the intent, so that has committed.
      if (intent?.next?.revision === revision) continue
      const record = view.peekHead(key)
      const isExpiring = record?.expiresAt !== undefined && record.expiresAt <= log.clock.now()
      // The pessimistic locks of a holder may keep the key from expiring.
      if (isExpiring || (record?.revision ?? 0) !== revision)
        return this.#responder.holder === undefined ? 'moved' : 'unknown'
      if (intent !== undefined) intents.push(intent.part.ref)
    }
    return undefined
  }

  #verdictOnRanges(intents: AnchoredTransaction[]): Verdict | undefined {
    const ranges = this.#request.checks.filter(isStampedRange)
    if (ranges.length === 0) return undefined
    const spans = new ScannedSpans(ranges)
    const objection = objectionOfApplied(this.#log, ranges, spans)
    if (objection !== undefined) return objection === 'ended' ? 'unknown' : 'moved'
    for (const [, { ref }] of writersIn(this.#log, spans)) intents.push(ref)
    return undefined
  }
}
