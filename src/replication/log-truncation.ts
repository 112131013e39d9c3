import { probe } from '../platform/code-probe.ts'
import type { GroupId, NodeId } from '../protocol/ids.ts'
import type { Index } from '../raft/types.ts'
import type { NodeLog } from '../storage/log.ts'
import type { Replica } from './replica.ts'
import type { ReplicaHost } from './replica-host.ts'

export interface TruncationOptions {
  readonly fatal: (fault: Error) => void
  /** Whether there is a link to `node`: a follower that is away does not hold the log back. */
  readonly isLinked: (node: NodeId) => boolean
  readonly logEntriesKept: number
  readonly logBytesMax: number
}

/** So many times its bound the log may get for the sake of states that travel. */
const PINNED_FACTOR_MAX = 2
/** The newest segments with this share of the bound keep what followers may still ask for. */
const RETAINED_RATIO = 0.5
/**
 * Bytes of old entries that one tick moves to the end of the log: twice what came in since the one
 * before, so that the log shrinks whatever comes, and no more than a turn can bear.
 */
const MOVED_BYTES_MIN = 256 * 1024
const MOVED_BYTES_MAX = 2 * 1024 * 1024
/** On a full disk, where what was moved has to give back its room before more is. */
const MOVED_BYTES_FULL = 64 * 1024

/**
 * Keeps the log within its bound, whatever single groups do: drops what is durable in the state,
 * and moves on what stands in the way and cannot be dropped (docs/decisions/0032, 0071).
 */
export class LogTruncator {
  /** Bytes of entries that were written once more. */
  movedBytes = 0
  readonly #host: ReplicaHost
  readonly #durableIndex: (group: GroupId) => Index
  readonly #options: TruncationOptions
  /**
   * States that travel to other nodes, by transfer: who gets them needs what follows their marks.
   */
  readonly #pins = new Map<number, { readonly group: GroupId; readonly index: Index }>()
  /** The last drop left the log over its bound. */
  #isOverLimit = false
  /** What the log had written at the last tick, and what of it was moved. */
  #bytesAtLastTick = 0

  /** `durableIndex` is what the state on the disk stands at. */
  constructor(
    host: ReplicaHost,
    durableIndex: (group: GroupId) => Index,
    options: TruncationOptions
  ) {
    this.#host = host
    this.#durableIndex = durableIndex
    this.#options = options
  }

  /**
   * What follows `index` stays until `release`: a state that travels for longer than the log keeps
   * would else never arrive.
   */
  pin(transfer: number, group: GroupId, index: Index): void {
    this.#pins.set(transfer, { group, index })
  }

  unpin(transfer: number): void {
    this.#pins.delete(transfer)
  }

  /** Drops what may be dropped. Call it when more became durable. */
  truncate(): void {
    const { log } = this.#host
    this.#isOverLimit = log.bytes >= this.#bytesMax
    if (this.#isOverLimit) probe('partition: the log is over its bound')
    const old = log.oldEntries(this.#retainedBytes)
    let dropped = false
    for (const replica of this.#host.replicas()) {
      if (this.#compact(replica, old.get(replica.group) ?? 0)) dropped = true
    }
    // Segments go once the marks are durable; on a calm node nothing else would make them so.
    if (dropped) this.#commit(log)
  }

  /** Moves some of what could not be dropped. Call it a few times a second. */
  tick(): void {
    const { log } = this.#host
    const incomingBytes = log.bytesWritten - this.#bytesAtLastTick
    this.#bytesAtLastTick = log.bytesWritten
    if (!this.#isOverLimit || log.bytes < this.#bytesMax) return
    const isFull = this.#host.diskSpace.level === 'full'
    const budget = isFull
      ? MOVED_BYTES_FULL
      : Math.min(MOVED_BYTES_MAX, Math.max(MOVED_BYTES_MIN, 2 * incomingBytes))
    const moved = log.moveOldest(this.#retainedBytes, budget)
    if (moved === 0) return
    probe('partition: moves entries that hold the log')
    this.movedBytes += moved
    // Or it would count as what came in.
    this.#bytesAtLastTick += moved
    this.#commit(log)
  }

  /** A disk that has little room keeps nothing for followers that lag. */
  get #bytesMax(): number {
    return this.#host.diskSpace.level === 'ok' ? this.#options.logBytesMax : 0
  }

  get #retainedBytes(): number {
    return this.#bytesMax * RETAINED_RATIO
  }

  /**
   * Keeps some entries for followers that lag a little, unless they are in `old` segments, and all
   * that a linked follower still needs, unless the log is over its bound too.
   */
  #compact(replica: Replica, old: Index): boolean {
    const { raft, group } = replica
    const durable = this.#durableIndex(group)
    const needed = this.#firstNeededIndex(replica) - 1
    const index = Math.min(
      durable,
      Math.max(durable - this.#options.logEntriesKept, old),
      this.#isOverLimit ? Math.max(needed, old) : needed,
      this.#pinnedIndex(group)
    )
    const metadata = index < raft.status.firstIndex ? undefined : raft.snapshotMetadataAt(index)
    if (metadata === undefined) return false
    raft.step({ type: 'compact', snapshot: metadata })
    this.#host.log.compact(group, metadata)
    return true
  }

  #pinnedIndex(group: GroupId): Index {
    let from = Number.POSITIVE_INFINITY
    if (this.#host.log.bytes >= this.#bytesMax * PINNED_FACTOR_MAX) return from
    for (const pin of this.#pins.values()) {
      if (pin.group === group) from = Math.min(from, pin.index)
    }
    return from
  }

  /** The first index that a linked follower of ours does not have yet. */
  #firstNeededIndex(replica: Replica): Index {
    if (!replica.isLeader) return Number.POSITIVE_INFINITY
    let from = Number.POSITIVE_INFINITY
    for (const { replica: id, node } of replica.raft.status.configuration.members) {
      if (id === replica.id || !this.#options.isLinked(node)) continue
      from = Math.min(from, (replica.raft.progress(id)?.match ?? 0) + 1)
    }
    return from
  }

  #commit(log: NodeLog): void {
    log.commit((fault) => {
      if (fault !== undefined) this.#options.fatal(fault)
    })
  }
}
