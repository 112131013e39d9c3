import { probe } from '../../../base/platform/code-probe.ts'
import { formatRoundedSize } from '../../../base/platform/units.ts'
import { isSealBarrier } from '../../../base/protocol/backup/seal.ts'
import { equalBytes } from '../../../base/protocol/bytes.ts'
import { type Operation, operationTypeOf } from '../../../base/protocol/commands/command.ts'
import {
  partsOf,
  type Space,
  singleWriteOf,
  spaceOf
} from '../../../base/protocol/commands/operations.ts'
import type { Shortfall } from '../../../base/protocol/health/space.ts'
import { type GroupId, type LogId, type NodeId, SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import { type DiskLevel, VALUE_BYTES_MAX } from '../../../base/protocol/limits.ts'
import { TICK_MS } from '../../../base/protocol/timing.ts'
import { holdsForMajority } from '../../raft/quorum.ts'
import type { Configuration, Entry, Message } from '../../raft/types.ts'
import { decodeBody } from '../../state/log/log-entry.ts'
import { resultUnlessDamaged } from '../../state/rows/damage.ts'
import type { LogPort } from '../partition/replica-port.ts'
import type { Write } from '../partition/write.ts'
import { type ReplyContent, rejected } from '../replies.ts'
import { costOf, type Purpose, type WriteBudget } from './write-budget.ts'
import {
  copiesTwice,
  type LocalPartitions,
  recordedBytes,
  removesMore,
  rewrittenByEntry,
  rewrittenBytes,
  storedByEntry,
  type WrittenPartition
} from './write-cost.ts'

/** Enough for the address and the metadata of a service. */
const REGISTRATION_BYTES_MAX = 4_096

/** On a `low` disk, one write may copy this share of the threshold of `full` into the history. */
const COPIED_SHARE_MAX = 1 / 4

/** A disk stops being `low` at this multiple of `lowBytes`, which prevents flapping. */
export const LOW_EXIT_FACTOR = 1.25

/** Whether a node can take writes that store something. It is `unknown` if it is unreachable. */
export type Room = 'enough' | Shortfall | 'unknown'

export interface DiskSpace {
  readonly level: DiskLevel
  /** Whether any node's level is not `ok`. */
  readonly isLow: boolean
  levelOf(node: NodeId): DiskLevel
  roomOf(node: NodeId, log: LogId): Room
  /** Whether a peer has deleted its state of the log, to make room for a snapshot. */
  hasDiscarded(peer: NodeId, log: LogId): boolean
  readonly budget: WriteBudget
  /** The reserved bytes that the node can still use when its disk is full. */
  readonly spareBytes: number
  /** Below this many usable bytes, the disk is `low`. */
  readonly lowBytes: number
  readonly fullBytes: number
  /** The usable bytes on the disk of the state, which need not be that of the log. */
  readonly stateUsableBytes: number
  readonly unflushedBytes: number
  /**
   * The usable bytes that a voter's snapshot must leave, so that the disk does not become `full`.
   */
  readonly catchUpBytesMin: number
  /** Updates `level`, and returns the usable bytes. */
  measure(): number
  fits(bytes: number): boolean
  /** Whether flushes cannot keep up with writes, so that new writes are rejected. */
  readonly isBehind: boolean
  /** Whether so much unflushed state is in memory that this node's followers must drop appends. */
  readonly isBacklogged: boolean
}

/**
 * A new leader's empty entry, time updates and the steps of a chunked write are accepted even when
 * the disk is `full`, because reads wait for them. In a shared log, a time update has an empty
 * command for each such read.
 */
function isNeededByReads({ kind, data }: Entry): boolean {
  if (kind !== 'command') return kind === 'empty'
  return decodeBody(data).commands.every(
    (one) => one.length === 0 || operationTypeOf(one) === 'apply-chunk'
  )
}

export interface SpaceDeps {
  readonly diskSpace: DiskSpace
  /** The members of any partition: those of the local replica, or else those in the map. */
  configurationOf(group: GroupId): Configuration | undefined
  logIdOf(group: GroupId): LogId
  get(group: GroupId): WrittenPartition | undefined
}

type FollowingLog = LogPort & LocalPartitions

const accepts = (level: DiskLevel, space: Space): boolean =>
  level === 'ok' || (level === 'low' && space !== 'grows')

const AWAITS_SPACE = rejected(
  'overloaded',
  'the disks of this partition have no room until they have flushed and collected their garbage. ' +
    'The request was not run; retry later',
  { waitMs: TICK_MS }
)

const AWAITS_BACKUPS = rejected(
  'overloaded',
  'the disks of this partition have no room for the copies that a backup or snapshot keeps of ' +
    'deleted values. The request was not run; free disk space, or retry when those have ended',
  { waitMs: TICK_MS }
)

/** Says why the partition cannot take a write, unless a majority of its voters has disk space. */
export function spaceProblem(deps: SpaceDeps, group: GroupId, space: Space): string | undefined {
  const configuration = deps.diskSpace.isLow ? deps.configurationOf(group) : undefined
  if (configuration === undefined) return undefined
  const hasSpace = (node: NodeId): boolean => accepts(deps.diskSpace.levelOf(node), space)
  if (holdsForMajority(configuration, hasSpace)) return undefined
  return problemOf(configuration, (node) => !hasSpace(node), space)
}

/** Says why `partitions` cannot take a write for which the history copies `bytes`. */
export function copyProblem(
  deps: SpaceDeps,
  partitions: readonly { readonly group: GroupId }[],
  bytes: number
): string | undefined {
  const { level, fullBytes } = deps.diskSpace
  const bytesMax = Math.max(2 * VALUE_BYTES_MAX, COPIED_SHARE_MAX * fullBytes)
  const isLow = level !== 'ok' || partitions.some(({ group }) => spaceProblem(deps, group, 'grows'))
  if (!isLow || bytes <= bytesMax) return undefined
  return (
    `the disks are almost full, and the history would copy ${formatRoundedSize(bytes)} of old ` +
    `values; the maximum is ${formatRoundedSize(bytesMax)}. Nothing was changed: divide the ` +
    'write, or free disk space'
  )
}

function problemOf(
  { members }: Configuration,
  lacks: (node: NodeId) => boolean,
  space: Space
): string {
  const voters = members.filter(({ voter }) => voter)
  const lacking = voters.filter(({ node }) => lacks(node)).length
  const advice =
    space === 'frees'
      ? 'are full: free disk space'
      : 'are almost full: free disk space or delete keys'
  return `${lacking} of the ${voters.length} disks of this partition ${advice}, then retry`
}

/**
 * Rejects a write unless the leader and a majority of the voters have disk space, and charges it to
 * the budget otherwise. Cluster changes are always accepted. The anchor of a transaction decides
 * for all its partitions, because only it sees all the writes.
 */
export function diskSpaceRejection(
  replica: WrittenPartition,
  { command: { operation, barrier = '' }, bytes }: Pick<Write, 'command' | 'bytes'>,
  deps: SpaceDeps
): ReplyContent | undefined {
  // A promotion must be able to raise the counters. A restore must fail before it changes anything.
  const isOfStandby = operation.type === 'begin-restore' && isSealBarrier(barrier)
  const space = isOfStandby ? 'keeps' : spaceOf(operation)
  if (replica.group === SYSTEM_GROUP || space === 'always') return undefined
  const { isLow, level, budget } = deps.diskSpace
  if (space === 'ends') {
    if (level === 'full') return undefined
    return chargeOrReject(budget, replica.log, costOf(bytes.length), 'removes')
  }
  const rank = space === 'keeps' && isLow && removesMore(replica, operation, deps) ? 'frees' : space
  const rejection = isLow ? levelRejection(replica, operation, rank, deps) : undefined
  if (rejection !== undefined) return rejection
  if (isLow && (operation.type === 'transact' || operation.type === 'prepare-round')) {
    const copiedBytes = recordedBytes(replica, operation, deps)
    const problem = copyProblem(deps, partitionsOf(replica, operation), copiedBytes)
    if (problem !== undefined) return rejected('unavailable', problem)
  }
  const isCopiedTwice = isLow && rank === 'frees' && copiesTwice(replica, operation, deps)
  const purpose = rank === 'frees' && !isCopiedTwice ? 'removes' : 'stores'
  const cost = costOf(bytes.length + rewrittenBytes(replica, operation, deps, isLow))
  let refusal: ReplyContent | undefined
  for (const { group } of isLow && purpose === 'stores' ? partitionsOf(replica, operation) : [])
    refusal ??= shortfallRejection(deps, group, cost)
  refusal ??= chargeOrReject(budget, replica.log, cost, purpose)
  return refusal && isCopiedTwice ? AWAITS_BACKUPS : refusal
}

function chargeOrReject(
  budget: WriteBudget,
  log: LogPort,
  cost: number,
  purpose: Purpose
): ReplyContent | undefined {
  const shortfall = budget.shortfallOf(cost, purpose)
  if (shortfall === undefined) {
    budget.charge(log, cost)
    return undefined
  }
  probe('replication: a write would take the room to delete')
  budget.wantsFlush ||= shortfall === 'passing'
  if (shortfall === 'passing') return AWAITS_SPACE
  return rejected(
    'unavailable',
    `the disk of this partition's leader is almost full, and has no room for a write that takes ` +
      `${formatRoundedSize(cost)}: free disk space or delete keys, then retry`
  )
}

function partitionsOf(
  replica: WrittenPartition,
  operation: Operation
): readonly { readonly group: GroupId }[] {
  return operation.type === 'transact' ? operation.parts : [replica]
}

/** If only the leader lacks space, the reply is `not_leader`. */
function levelRejection(
  replica: WrittenPartition,
  operation: Operation,
  space: Space,
  deps: SpaceDeps
): ReplyContent | undefined {
  const rejectionOf = (needed: Space): ReplyContent | undefined => {
    for (const { group } of partitionsOf(replica, operation)) {
      const problem = spaceProblem(deps, group, needed)
      if (problem !== undefined) return rejected('unavailable', problem)
    }
    if (accepts(deps.diskSpace.level, needed)) return undefined
    return rejected('not_leader', 'the disk of this node is almost full')
  }
  const rejection = rejectionOf(space === 'grows' ? 'grows' : 'frees')
  if (rejection === undefined) return undefined
  if (isRenewal(replica, operation) || isRegistration(operation)) return rejectionOf('frees')
  // A new leader may not have applied the value that a put renews.
  const isUndecided = !replica.log.isCurrent && singleWriteOf(operation)?.type === 'put'
  return isUndecided && rejectionOf('frees') === undefined ? replica.notLeader() : rejection
}

/** A voter that is unreachable has no room, so that the others are not filled in its place. */
function shortfallRejection(
  deps: SpaceDeps,
  group: GroupId,
  cost: number
): ReplyContent | undefined {
  const configuration = deps.configurationOf(group)
  if (configuration === undefined) return undefined
  const log = deps.logIdOf(group)
  const roomOf = (node: NodeId): Room => deps.diskSpace.roomOf(node, log)
  const isShort = (node: NodeId): boolean => !['enough', 'unknown'].includes(roomOf(node))
  const hasShort = configuration.members.some(({ node, voter }) => voter && isShort(node))
  if (!hasShort || holdsForMajority(configuration, (node) => roomOf(node) === 'enough')) {
    const isAmple = (node: NodeId): boolean =>
      deps.diskSpace.levelOf(node) === 'ok' && roomOf(node) === 'enough'
    const needsLow = configuration.members.length > 1 && !holdsForMajority(configuration, isAmple)
    return needsLow && deps.diskSpace.budget.outrunsFollowers(cost) ? AWAITS_SPACE : undefined
  }
  probe('replication: a majority has no room for a write')
  const willHaveRoom = (node: NodeId): boolean => ['enough', 'passing'].includes(roomOf(node))
  if (holdsForMajority(configuration, willHaveRoom)) return AWAITS_SPACE
  return rejected('unavailable', problemOf(configuration, isShort, 'keeps'))
}

/**
 * Whether the operation only puts small leased values, which end with their lock. A service that
 * restarts needs that to register again, and a new leader to announce itself.
 */
function isRegistration(operation: Operation): boolean {
  const [work, ...others] = partsOf(operation)
  if (work === undefined || others.length > 0) return false
  const leased = work.checks.flatMap((check) => (check.type === 'lock' && check.leasedKey) || [])
  return work.writes.every(
    (write) =>
      write.type === 'put' &&
      write.value.length <= REGISTRATION_BYTES_MAX &&
      leased.some((key) => equalBytes(key, write.key))
  )
}

/** Whether the operation replaces a value that expires with one that is not longer. */
function isRenewal(replica: WrittenPartition, operation: Operation): boolean {
  const write = singleWriteOf(operation)
  if (write?.type !== 'put') return false
  const stored = resultUnlessDamaged(() => replica.tryPeek()?.peek(write.key))
  return stored?.expiresAt !== undefined && write.value.length <= stored.value.length
}

/**
 * Whether a follower must drop an append because its disk lacks room or its store is backlogged. If
 * the leader's disk is full too, or no majority has space, the follower catches up using its disk
 * reserve. It can then become leader, and no uncommitted entry blocks the ones that reads need.
 * This takes limited space, because the leader then accepts at most deletes.
 *
 * A replica without a state must not count towards a majority. It only helps a new leader to commit
 * as far as a snapshot for it must reach.
 */
export function mustDropAppend(log: FollowingLog, message: Message, diskSpace: DiskSpace): boolean {
  if (message.type !== 'append') return false
  if (log.isDiscarded && message.commit + 1 >= log.raft.status.firstIndex) return true
  // Entries that wait for a flush to be applied must not take the space that the flush needs.
  const isOutrun =
    diskSpace.level === 'low' && diskSpace.isBehind && log.states.host.history.isRecording
  if (log.group === SYSTEM_GROUP) return false
  const isStopped = log.suspension === 'all' || log.isFull
  const isLow = diskSpace.level === 'full' || diskSpace.isBacklogged || isOutrun || isStopped
  if (!isLow && takesBudget(log, message.entries, diskSpace)) return false
  if (message.entries.every(isNeededByReads)) return false
  if (diskSpace.level !== 'full') return true
  const leader = log.nodeOf(message.from)
  const hasSpace = (node: NodeId): boolean =>
    diskSpace.levelOf(node) !== 'full' && !diskSpace.hasDiscarded(node, log.group)
  if (
    leader === undefined ||
    (hasSpace(leader) && holdsForMajority(log.raft.configuration, hasSpace))
  )
    return true
  return bytesOf(message.entries) > diskSpace.spareBytes
}

const bytesOf = (entries: readonly Entry[]): number =>
  entries.reduce((sum, { data }) => sum + data.length, 0)

/**
 * Charges a follower's entries to the budget, if they fit. One that its log needs takes them a few
 * at a time even below the floor, because the deletes that end the shortage come after them. So
 * does any follower if only commands that free space would take it below the floor.
 */
function takesBudget(log: FollowingLog, entries: readonly Entry[], diskSpace: DiskSpace): boolean {
  const bytes = bytesOf(entries)
  if (bytes === 0) return true
  // A touch or a delete is short in the log, but the history and backups copy its value.
  let copiedBytes = 0
  if (diskSpace.level !== 'ok')
    for (const entry of entries) copiedBytes += rewrittenByEntry(log, entry)
  if (!mayFollow(log, entries, copiedBytes, diskSpace)) return false
  diskSpace.budget.charge(log, costOf(bytes + copiedBytes))
  return true
}

function mayFollow(
  log: LogPort,
  entries: readonly Entry[],
  copiedBytes: number,
  diskSpace: DiskSpace
): boolean {
  const { budget } = diskSpace
  const bytes = bytesOf(entries)
  const cost = costOf(bytes + copiedBytes)
  if (budget.shortfallOf(cost, 'follows') === undefined) return true
  budget.wantsFlush = true
  const self = log.nodeOf(log.id)
  const hasRoom = (node: NodeId): boolean =>
    node !== self && diskSpace.roomOf(node, log.group) === 'enough'
  const isNeeded = !holdsForMajority(log.raft.configuration, hasRoom)
  const storedBytes = entries.reduce((sum, entry) => sum + storedByEntry(entry), copiedBytes)
  const mayPass = isNeeded || !budget.shortfallOf(costOf(storedBytes), 'follows')
  if (mayPass && !budget.isTooLarge(bytes) && !budget.shortfallOf(cost, 'removes')) return true
  budget.onDroppedAppend(log, entries.at(-1)?.index ?? 0)
  return false
}
