import { type Operation, operationTypeOf } from '../../../base/protocol/command.ts'
import { type NodeId, SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import type { DiskLevel } from '../../../base/protocol/limits.ts'
import { spaceOf } from '../../../base/protocol/operations.ts'
import { voterSetsOf } from '../../raft/configuration.ts'
import { isQuorum } from '../../raft/quorum.ts'
import type { Entry, Message } from '../../raft/types.ts'
import { decodeBody } from '../../state/log-entry.ts'
import type { LogView } from '../replica-view.ts'
import { type ReplyContent, rejected } from '../replies.ts'

export interface DiskSpace {
  readonly level: DiskLevel
  /** Whether any node's level is not `ok`. */
  readonly isLow: boolean
  levelOf(node: NodeId): DiskLevel
  /** The reserved bytes that the node can still use when its disk is full. */
  readonly spareBytes: number
  fits(bytes: number): boolean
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

function holdsForMajority(log: LogView, condition: (node: NodeId) => boolean): boolean {
  const { configuration } = log.raft
  return isQuorum(voterSetsOf(configuration), (voter) =>
    configuration.members.some(({ replica, node }) => replica === voter && condition(node))
  )
}

/**
 * Rejects a write unless the leader and a majority of the voters have disk space. If only the
 * leader lacks space, the reply is `not_leader`. Cluster changes are always accepted.
 */
export function diskSpaceRejection(
  log: LogView,
  operation: Operation,
  diskSpace: DiskSpace
): ReplyContent | undefined {
  const space = spaceOf(operation)
  if (log.group === SYSTEM_GROUP || space === 'always') return undefined
  const hasSpace = (node: NodeId): boolean => {
    const level = diskSpace.levelOf(node)
    return level === 'ok' || (level === 'low' && space === 'frees')
  }
  const isMajority = holdsForMajority(log, hasSpace)
  const ownNode = log.nodeOf(log.id)
  if (isMajority && ownNode !== undefined && hasSpace(ownNode)) return undefined
  if (isMajority) return rejected('not_leader', 'the disk of this node is almost full')
  const voters = log.raft.configuration.members.filter(({ voter }) => voter)
  const lacking = voters.filter(({ node }) => !hasSpace(node)).length
  const disks = `${lacking} of the ${voters.length} disks of this partition`
  const advice =
    space === 'frees'
      ? 'are full: free disk space'
      : 'are almost full: free disk space or delete keys'
  return rejected('unavailable', `${disks} ${advice}, then retry`)
}

/**
 * Whether a follower must drop an append because its disk is full or its store is backlogged. If
 * the leader's disk is full too, or no majority has space, the follower catches up using its disk
 * reserve. It can then become leader, and no uncommitted entry blocks the ones that reads need.
 * This takes limited space, because the leader accepts no writes in either case.
 */
export function mustDropAppend(log: LogView, message: Message, diskSpace: DiskSpace): boolean {
  const isLow = diskSpace.level === 'full' || diskSpace.isBacklogged
  if (!isLow || message.type !== 'append' || log.group === SYSTEM_GROUP) return false
  if (message.entries.every(isNeededByReads)) return false
  if (diskSpace.level !== 'full') return true
  const leader = log.nodeOf(message.from)
  const hasSpace = (node: NodeId): boolean => diskSpace.levelOf(node) !== 'full'
  if (leader === undefined || (hasSpace(leader) && holdsForMajority(log, hasSpace))) return true
  return message.entries.reduce((sum, { data }) => sum + data.length, 0) > diskSpace.spareBytes
}
