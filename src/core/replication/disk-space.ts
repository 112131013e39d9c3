import { type Operation, operationTypeOf } from '../../base/protocol/command.ts'
import { type NodeId, SYSTEM_GROUP } from '../../base/protocol/ids.ts'
import type { DiskLevel } from '../../base/protocol/limits.ts'
import { spaceOf } from '../../base/protocol/operations.ts'
import { voterSetsOf } from '../raft/configuration.ts'
import { isQuorum } from '../raft/quorum.ts'
import type { Entry, Message } from '../raft/types.ts'
import { decodeBody } from '../state/log-entry.ts'
import { type ReplyContent, rejected } from './commands.ts'
import type { LogView } from './replica-view.ts'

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
  const { configuration } = log.raft
  const voters = configuration.members.filter(({ voter }) => voter)
  const withSpace = voters.filter(({ node }) => hasSpace(node)).map((member) => member.replica)
  const isMajority = isQuorum(voterSetsOf(configuration), (voter) => withSpace.includes(voter))
  const ownNode = log.nodeOf(log.id)
  if (isMajority && ownNode !== undefined && hasSpace(ownNode)) return undefined
  if (isMajority) return rejected('not_leader', 'the disk of this node is almost full')
  const lacking = voters.length - withSpace.length
  const disks = `${lacking} of the ${voters.length} disks of this partition`
  const advice =
    space === 'frees'
      ? 'are full: free disk space'
      : 'are almost full: free disk space or delete keys'
  return rejected('unavailable', `${disks} ${advice}, then retry`)
}

/**
 * Whether a follower must drop an append because its disk is full or its store is backlogged. If
 * the leader's disk is full too, the follower catches up using its disk reserve, so that it can
 * become leader. This takes limited space, because a leader with a full disk accepts no writes.
 */
export function mustDropAppend(log: LogView, message: Message, diskSpace: DiskSpace): boolean {
  const isLow = diskSpace.level === 'full' || diskSpace.isBacklogged
  if (!isLow || message.type !== 'append' || log.group === SYSTEM_GROUP) return false
  if (message.entries.every(isNeededByReads)) return false
  if (diskSpace.level !== 'full') return true
  const leader = log.nodeOf(message.from)
  if (leader === undefined || diskSpace.levelOf(leader) !== 'full') return true
  return message.entries.reduce((sum, { data }) => sum + data.length, 0) > diskSpace.spareBytes
}
