import type { HistoryLimit } from '../../../base/protocol/health/space.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import { holdsForMajority } from '../../raft/quorum.ts'
import type { Index } from '../../raft/types.ts'
import type { LogPort } from '../partition/replica-port.ts'
import type { DiskSpace } from '../writes/disk-space.ts'
import { historyBytesIn } from './footprints.ts'
import { KEPT_BYTES_MIN, SHORTAGE_MS } from './history-room.ts'

export interface VoterLimitsDeps {
  readonly self: NodeId
  readonly diskSpace: Pick<DiskSpace, 'level' | 'levelOf' | 'isBehind'>
  /** What a reachable node asks for. */
  readonly limitOf: (node: NodeId) => HistoryLimit | undefined
  readonly isFlushBlocked: () => boolean
}

/** The most history that a log may keep, and the node whose disk is the reason. */
export interface SpaceLimit {
  readonly node: NodeId
  readonly bytesMax: number
}

interface Applied {
  readonly kind: 'frozen' | 'size'
  readonly bytesMax: number
  /** Set until the history is as short as `bytesMax`: the total that it must have dropped then. */
  droppedBytesMin?: number | undefined
  /** The applied index at which it got there. */
  shortenedAt?: Index
}

/** On a leader, turns what the voters of a log ask for into a limit on its history. */
export class VoterLimits {
  readonly #deps: VoterLimitsDeps
  readonly #applied = new WeakMap<LogPort, ReadonlyMap<NodeId, Applied>>()
  #blockedSince: number | undefined
  #now = 0

  constructor(deps: VoterLimitsDeps) {
    this.#deps = deps
  }

  tick(now: number, logs: Iterable<LogPort>): void {
    const { diskSpace, isFlushBlocked } = this.#deps
    this.#now = now
    const isBlocked = diskSpace.isBehind && isFlushBlocked()
    this.#blockedSince = isBlocked ? (this.#blockedSince ?? now) : undefined
    for (const log of logs) {
      if (log.isLeader && log.states.host.history.isRecording) this.#update(log)
      else this.#applied.delete(log)
    }
  }

  of(log: LogPort): SpaceLimit | undefined {
    const limits = Array.from(this.#applied.get(log) ?? [], ([node, { bytesMax }]) => {
      return { node, bytesMax }
    })
    if (this.#mustUnblockFlush) limits.push({ node: this.#deps.self, bytesMax: KEPT_BYTES_MIN })
    return limits.sort((a, b) => a.bytesMax - b.bytesMax)[0]
  }

  /**
   * The lowest index of a snapshot that can fit on `node`. An earlier one still has the history
   * that `node` had no room for.
   */
  snapshotIndexMin(log: LogPort, node: NodeId): Index {
    return this.#applied.get(log)?.get(node)?.shortenedAt ?? 0
  }

  /**
   * One transaction can record more than a flush has room for, which stops all writes. If the disk
   * is not `ok`, the cause may instead be another program that soon returns the space.
   */
  get #mustUnblockFlush(): boolean {
    if (this.#blockedSince === undefined) return false
    return this.#deps.diskSpace.level === 'ok' || this.#now - this.#blockedSince >= SHORTAGE_MS
  }

  #update(log: LogPort): void {
    const { diskSpace, limitOf } = this.#deps
    const { configuration } = log.raft
    const isNotFull = (node: NodeId): boolean => diskSpace.levelOf(node) !== 'full'
    const next = new Map<NodeId, Applied>()
    for (const { node, voter } of configuration.members) {
      const limit = voter ? limitOf(node) : undefined
      if (limit === undefined) continue
      // Ignore the limit of a `full` node while a majority has space. That node drops the entries
      // that would shorten its history (see `mustDropAppend`), so the limit would not help it.
      if (!isNotFull(node) && diskSpace.level !== 'full') {
        if (holdsForMajority(configuration, isNotFull)) continue
      }
      const applied = this.#apply(log, node, limit)
      if (applied.droppedBytesMin !== undefined && isShortened(log, applied)) {
        applied.droppedBytesMin = undefined
        applied.shortenedAt = log.states.applied.index
      }
      next.set(node, applied)
    }
    this.#applied.set(log, next)
  }

  #apply(log: LogPort, node: NodeId, limit: HistoryLimit): Applied {
    const last = this.#applied.get(log)?.get(node)
    const bytes = historyBytesIn(log.states)
    const limitTo = (kind: Applied['kind'], bytesMax: number): Applied => {
      const droppedBytesMin = bytes > bytesMax ? droppedBytesIn(log) + bytes - bytesMax : undefined
      return { kind, bytesMax, droppedBytesMin }
    }
    if (typeof limit === 'number') return last?.bytesMax === limit ? last : limitTo('size', limit)
    return last?.kind === 'frozen' ? last : limitTo('frozen', Math.max(bytes, KEPT_BYTES_MIN))
  }
}

const droppedBytesIn = ({ states }: LogPort): number =>
  states.partitions.reduce((sum, { history }) => sum + history.recordedBytes - history.bytes, 0)

/**
 * Whether the history has been shortened as the limit demands. Under constant writes it may never
 * be seen within the limit, so having dropped enough bytes counts too.
 */
function isShortened(log: LogPort, { bytesMax, droppedBytesMin = 0 }: Applied): boolean {
  if (log.states.partitions.some(({ history }) => history.droppedBlocks > 0)) return false
  return droppedBytesIn(log) >= droppedBytesMin || historyBytesIn(log.states) <= bytesMax
}
