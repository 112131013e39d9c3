import { probe } from '../../../base/platform/code-probe.ts'
import type { BarrierId } from '../../../base/protocol/backup/barrier.ts'
import type { StampedRange } from '../../../base/protocol/commit/range-check.ts'
import {
  isStampedRange,
  type Part,
  type Work,
  type WorkCheck
} from '../../../base/protocol/commit/transaction.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { hasPartition, includesAll } from '../../../base/protocol/keys/partition-set.ts'
import { type RecentWrites, ScannedSpans } from '../../state/log/recent-writes.ts'
import { runUnlessDamaged } from '../../state/rows/damage.ts'
import { keyText } from '../../state/rows/row-keys.ts'
import type { StateMachine } from '../../state/state-machine.ts'
import type { PreparedPart } from '../../state/two-phase-commit/intents.ts'
import type { Proposal } from '../partition/proposals.ts'
import type { ReadView } from '../partition/read-view.ts'
import type { LogPort } from '../partition/replica-port.ts'

/*
 * A leader decides from its memory whether the reads of a transaction hold at the place that the
 * commit gets in the log. A leader that `isCurrent` knows all entries before that place: the applied
 * ones are in its state and its RecentWrites, and the others are its own proposals. If it has been
 * deposed, Raft commits the entry only behind exactly those entries, or never.
 *
 * So these functions must be called in the same step as `log.add`, and again after any wait. What
 * they refuse must be refused through the log, because a copy of the command may be in it already.
 * test/model has the rules. Change the model first.
 */

export interface ValidatingLog extends LogPort {
  /** In the order of the log, with the one that is still collecting commands. */
  readonly unapplied: readonly Proposal[]
  get(group: GroupId): { tryRead(): ReadView | undefined } | undefined
  replicaOf(key: Uint8Array): { readonly group: GroupId } | undefined
  /** Begins to record them if necessary. Requires: the replica leads. */
  recentWrites(): RecentWrites
}

/** `ended` means that the leader cannot tell. The client then scans again. */
type Objection = 'moved' | 'blocked' | 'guarded' | 'ended'

const NONE = [] as const

export function stampedRangesOf(parts: readonly Work[]): readonly StampedRange[] {
  let ranges: readonly StampedRange[] = NONE
  for (const { checks } of parts)
    if (checks.some(isStampedRange)) ranges = [...ranges, ...checks.filter(isStampedRange)]
  return ranges
}

/** Whether the applied entries leave the ranges as they were scanned. It ignores intents. */
export function objectionOfApplied(
  log: ValidatingLog,
  ranges: readonly StampedRange[],
  spans: ScannedSpans
): Objection | undefined {
  const { states } = log
  const isHere = ({ partitions }: StampedRange) => includesAll(states.partitionSet, partitions)
  if (!log.isCurrent || states.release || !ranges.every(isHere)) return 'ended'
  const hasChanged = log.recentWrites().hasChanged(spans)
  if (hasChanged === undefined) {
    probe('replication: a scan is older than the recent writes')
    log.recentWrites().follow(ranges, states.stamp)
  }
  if (hasChanged !== false) return hasChanged ? 'moved' : 'ended'
  const isChunked = ({ group }: StateMachine) =>
    log.get(group)?.tryRead() === undefined && isScanned(ranges, group)
  return states.partitions.some(isChunked) ? 'blocked' : undefined
}

/** The prepared parts that will write into the spans, each with its partition. */
export function writersIn({ states }: LogPort, spans: ScannedSpans): [GroupId, PreparedPart][] {
  const writers: [GroupId, PreparedPart][] = []
  for (const { group, transactions } of states.partitions) {
    if (!transactions.holdsAny) continue
    for (const part of transactions.parts())
      if (part.holds.some(({ type, key }) => type === 'write' && spans.miss(keyText(key))))
        writers.push([group, part])
  }
  return writers
}

/** Why a commit that is proposed now, after the `earlier` work of its command, must be aborted. */
export function objectionToRanges(
  log: ValidatingLog,
  ranges: readonly StampedRange[],
  barrier: BarrierId | undefined,
  earlier: readonly Work[] = NONE
): Objection | undefined {
  const spans = new ScannedSpans(ranges)
  const objection = objectionOfApplied(log, ranges, spans)
  if (objection !== undefined) return objection
  const access = { work: { checks: ranges, writes: NONE }, barrier }
  const isBarred = ({ barriers, group }: StateMachine) =>
    barriers.all.length > 0 &&
    isScanned(ranges, group) &&
    barriers.blockerOf(access, log.clock.peek())
  if (log.states.partitions.some(isBarred)) return 'guarded'
  // While a log splits or merges, the transaction itself may have prepared in its other partitions.
  const isInRanges = ([name, key]: readonly [string, Uint8Array]): boolean =>
    spans.miss(name) && isScanned(ranges, log.replicaOf(key)?.group)
  for (const { writtenKeys } of log.unapplied) {
    if (writtenKeys === undefined) return 'blocked'
    if (!writtenKeys.entries().some(isInRanges)) continue
    probe('replication: a scan conflicts with an unapplied write')
    return 'moved'
  }
  const isOvertaken = earlier.some(({ writes }) =>
    writes.some(({ key }) => spans.miss(keyText(key)))
  )
  const isHeld = writersIn(log, spans).some(([group]) => isScanned(ranges, group))
  return isOvertaken || isHeld ? 'blocked' : undefined
}

const isScanned = (ranges: readonly StampedRange[], group: GroupId | undefined): boolean =>
  group === undefined || ranges.some(({ partitions }) => hasPartition(partitions, group))

/**
 * The parts of a commit in one entry, without the checks that certainly hold and the parts that
 * have nothing else. The state machine decides the others. Requires: the ranges have no objection.
 */
export function withoutProvenChecks(
  log: ValidatingLog,
  parts: readonly Part[],
  mayReadRows: boolean
): readonly Part[] {
  const written = log.unapplied.map(({ writtenKeys }) => writtenKeys)
  const knowsAll = mayReadRows && log.isCurrent && !written.includes(undefined)
  const isProven = (check: WorkCheck, state: StateMachine): boolean => {
    if (check.type !== 'revision') return isStampedRange(check)
    if (!knowsAll || !hasLastingRevision(log, state, check)) return false
    const name = keyText(check.key)
    return !written.some((keys) => keys?.has(name))
  }
  const remaining: Part[] = []
  for (const part of parts) {
    const state = log.states.get(part.group) as StateMachine
    const checks = part.checks.filter((check) => !isProven(check, state))
    if (remaining.length === 0 || checks.length + part.writes.length > 0)
      remaining.push(checks.length === part.checks.length ? part : { ...part, checks })
  }
  return remaining
}

/** Whether the key has the revision, and only a command that names it can change that. */
function hasLastingRevision(
  log: ValidatingLog,
  { group, transactions, quarantine, barriers }: StateMachine,
  { key, revision }: { readonly key: Uint8Array; readonly revision: number }
): boolean {
  const view = log.get(group)?.tryRead()
  if (!view || quarantine || barriers.all.length > 0 || transactions.intentOn(key)) return false
  let isLasting = false
  runUnlessDamaged(() => {
    // Time 0 also finds an expired record.
    const record = view.peekHead(key, 0)
    const mayExpire = record?.expiresAt !== undefined || record?.lease !== undefined
    isLasting = !mayExpire && (record?.revision ?? 0) === revision
  })
  return isLasting
}
