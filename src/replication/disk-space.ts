import { isDecisionType, type Operation } from '../protocol/command.ts'
import { type NodeId, SYSTEM_GROUP } from '../protocol/ids.ts'
import type { DiskLevel } from '../protocol/limits.ts'
import type { Message } from '../raft/types.ts'
import { type ReplyContent, rejected } from './commands.ts'
import type { Replica } from './replica.ts'

/** How the disks of the nodes are, as far as is known here. */
export interface DiskSpace {
  /** Of this node. */
  readonly level: DiskLevel
  /** Whether any disk is not `ok`: else nothing needs to be asked. */
  readonly isLow: boolean
  levelOf(node: NodeId): DiskLevel
  /** What a full disk may still take, of the reserve. */
  readonly spareBytes: number
  /** Whether the store can take a batch of `bytes` now; what is not written can wait in the log. */
  fits(bytes: number): boolean
  /**
   * So much waits in memory for a slow store that entries of other leaders are not taken either.
   */
  readonly isBacklogged: boolean
}

/** For replicas of a node whose disk has no end. */
export const ENDLESS_ROOM: DiskSpace = {
  level: 'ok',
  isLow: false,
  levelOf: () => 'ok',
  spareBytes: Number.POSITIVE_INFINITY,
  fits: () => true,
  isBacklogged: false
}

/** A full disk takes entries of this size: what a new leader, or the time, commits with. */
const SMALL_ENTRY_BYTES_MAX = 16

/**
 * Why `replica`, which leads, takes no mutation of this type now; undefined: it does. A write needs
 * room at a majority, the leader included: where a follower could lead, the asker is sent on.
 * Deletes give room back, so they are taken until the disk is full. The cluster's own changes are
 * few and small, and what decides transactions or gives up locks gives room back.
 */
export function diskSpaceRejection(
  replica: Replica,
  type: Operation['type'],
  diskSpace: DiskSpace
): ReplyContent | undefined {
  if (replica.group === SYSTEM_GROUP || isDecisionType(type)) return undefined
  if (type === 'release' || type === 'leave' || type === 'expire') return undefined
  const hasSpace = (node: NodeId): boolean => {
    const level = diskSpace.levelOf(node)
    return level === 'ok' || (level === 'low' && (type === 'delete' || type === 'sweep'))
  }
  const voters = replica.raft.configuration.members.filter(({ voter }) => voter)
  const withSpace = voters.filter(({ node }) => hasSpace(node))
  const isMajority = withSpace.length > voters.length / 2
  const ownNode = replica.nodeOf(replica.id)
  if (isMajority && ownNode !== undefined && hasSpace(ownNode)) return undefined
  if (isMajority) return rejected('not_leader', 'the disk of this node is almost full')
  const disks = `${voters.length - withSpace.length} of the ${voters.length} disks of this partition`
  const advice =
    type === 'delete' ? 'are full: free space' : 'are almost full: free space, or delete keys'
  return rejected('unavailable', `${disks} ${advice}, then try again`)
}

/**
 * Whether a full disk, or a store that is far behind, must not take what `message` brings. From a
 * leader without room, which takes nothing new, it has what it lacks as long as the reserve lasts:
 * else nobody could lead the group.
 */
export function mustDropAppend(replica: Replica, message: Message, diskSpace: DiskSpace): boolean {
  const isLow = diskSpace.level === 'full' || diskSpace.isBacklogged
  if (!isLow || message.type !== 'append' || replica.group === SYSTEM_GROUP) return false
  const sizes = message.entries.map(({ data }) => data.length)
  if (sizes.every((size) => size <= SMALL_ENTRY_BYTES_MAX)) return false
  if (diskSpace.level !== 'full') return true
  const leader = replica.nodeOf(message.from)
  if (leader === undefined || diskSpace.levelOf(leader) !== 'full') return true
  return sizes.reduce((sum, size) => sum + size, 0) > diskSpace.spareBytes
}
