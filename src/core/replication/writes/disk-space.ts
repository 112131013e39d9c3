import { equalBytes } from '../../../base/protocol/bytes.ts'
import { type Operation, operationTypeOf } from '../../../base/protocol/command.ts'
import { type GroupId, type NodeId, SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import type { DiskLevel } from '../../../base/protocol/limits.ts'
import { partsOf, type Space, singleWriteOf, spaceOf } from '../../../base/protocol/operations.ts'
import { holdsForMajority } from '../../raft/quorum.ts'
import type { Configuration, Entry, Message } from '../../raft/types.ts'
import { resultUnlessDamaged } from '../../state/damage.ts'
import { decodeBody } from '../../state/log-entry.ts'
import type { PeekView } from '../partition/read-view.ts'
import type { LogPort, ReplicaPort } from '../partition/replica-port.ts'
import { type ReplyContent, rejected } from '../replies.ts'

/** Enough for the address and the metadata of a service. */
const REGISTRATION_BYTES_MAX = 4_096

/** A disk stops being `low` at this multiple of `lowBytes`, which prevents flapping. */
export const LOW_EXIT_FACTOR = 1.25

export interface DiskSpace {
  readonly level: DiskLevel
  /** Whether any node's level is not `ok`. */
  readonly isLow: boolean
  levelOf(node: NodeId): DiskLevel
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

/** The members of Replica that decide whether a write has space. */
export interface WrittenPartition extends ReplicaPort {
  tryPeek(): PeekView | undefined
}

export interface SpaceDeps {
  readonly diskSpace: DiskSpace
  /** The members of any partition: those of the local replica, or else those in the map. */
  configurationOf(group: GroupId): Configuration | undefined
}

const accepts = (level: DiskLevel, space: Space): boolean =>
  level === 'ok' || (level === 'low' && space === 'frees')

/** Says why the partition cannot take a write, unless a majority of its voters has disk space. */
export function spaceProblem(deps: SpaceDeps, group: GroupId, space: Space): string | undefined {
  const configuration = deps.diskSpace.isLow ? deps.configurationOf(group) : undefined
  if (configuration === undefined) return undefined
  const hasSpace = (node: NodeId): boolean => accepts(deps.diskSpace.levelOf(node), space)
  if (holdsForMajority(configuration, hasSpace)) return undefined
  const voters = configuration.members.filter(({ voter }) => voter)
  const lacking = voters.filter(({ node }) => !hasSpace(node)).length
  const advice =
    space === 'frees'
      ? 'are full: free disk space'
      : 'are almost full: free disk space or delete keys'
  return `${lacking} of the ${voters.length} disks of this partition ${advice}, then retry`
}

/**
 * Rejects a write unless the leader and a majority of the voters have disk space. If only the
 * leader lacks space, the reply is `not_leader`. Cluster changes are always accepted. The anchor of
 * a transaction decides for all its partitions, because only it sees all the writes.
 */
export function diskSpaceRejection(
  replica: WrittenPartition,
  operation: Operation,
  deps: SpaceDeps
): ReplyContent | undefined {
  const space = spaceOf(operation)
  if (replica.group === SYSTEM_GROUP || space === 'always') return undefined
  const rejectionOf = (needed: Space): ReplyContent | undefined => {
    for (const { group } of operation.type === 'transact' ? operation.parts : [replica]) {
      const problem = spaceProblem(deps, group, needed)
      if (problem !== undefined) return rejected('unavailable', problem)
    }
    if (accepts(deps.diskSpace.level, needed)) return undefined
    return rejected('not_leader', 'the disk of this node is almost full')
  }
  const rejection = rejectionOf(space)
  if (rejection === undefined) return undefined
  if (isRenewal(replica, operation) || isRegistration(operation)) return rejectionOf('frees')
  // A new leader may not have applied the value that a put renews.
  const isUndecided = !replica.log.isCurrent && singleWriteOf(operation)?.type === 'put'
  return isUndecided && rejectionOf('frees') === undefined ? replica.notLeader() : rejection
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
 * This takes limited space, because the leader accepts no writes in either case.
 *
 * A replica without a state must not count towards a majority. It only helps a new leader to commit
 * as far as a snapshot for it must reach.
 */
export function mustDropAppend(log: LogPort, message: Message, diskSpace: DiskSpace): boolean {
  if (
    log.isDiscarded &&
    message.type === 'append' &&
    message.commit + 1 >= log.raft.status.firstIndex
  )
    return true
  // Entries that wait for a flush to be applied must not take the space that the flush needs.
  const isOutrun =
    diskSpace.level === 'low' && diskSpace.isBehind && log.states.host.history.isRecording
  const isLow =
    diskSpace.level === 'full' || diskSpace.isBacklogged || isOutrun || log.suspension === 'all'
  if (!isLow || message.type !== 'append' || log.group === SYSTEM_GROUP) return false
  if (message.entries.every(isNeededByReads)) return false
  if (diskSpace.level !== 'full') return true
  const leader = log.nodeOf(message.from)
  const hasSpace = (node: NodeId): boolean => diskSpace.levelOf(node) !== 'full'
  if (
    leader === undefined ||
    (hasSpace(leader) && holdsForMajority(log.raft.configuration, hasSpace))
  )
    return true
  return message.entries.reduce((sum, { data }) => sum + data.length, 0) > diskSpace.spareBytes
}
