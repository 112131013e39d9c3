import type { Clock, Timers } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import type { SnapshotTransfer } from '../../../base/protocol/health/report.ts'
import type { LogId, NodeId, ReplicaId } from '../../../base/protocol/ids.ts'
import type { SnapshotReply } from '../../../base/protocol/node-messages.ts'
import { RETRY_MS, TICK_MS } from '../../../base/protocol/timing.ts'
import type { Index } from '../../raft/types.ts'
import type { WriteBackCache } from '../../storage/cache/write-back-cache.ts'
import type { LogReplica } from '../log/log-replica.ts'
import type { Flusher } from '../maintenance/flusher.ts'
import type { NodeReplicas } from '../node-replicas.ts'
import {
  RateLimiter,
  type SnapshotLimits,
  SnapshotSender,
  type TransferProgress
} from './snapshot-sender.ts'
import { mayUseLowDisk } from './snapshot-space.ts'

interface SnapshotOptions {
  readonly clock: Clock
  readonly timers: Timers
  /** The current rate limit for all outgoing transfers together. */
  readonly bytesPerSecond: () => number
  /** Sends a chunk over the link's channel for bulk data. */
  readonly send: (node: NodeId, parts: readonly Uint8Array[]) => boolean
  readonly isLinked: (node: NodeId) => boolean
  /** The earliest snapshot of the log that the disk of `node` has room for. */
  readonly indexMinFor: (log: LogReplica, node: NodeId) => Index
  /** Called if the state that is being sent is damaged or cannot be read. */
  readonly onReadFault: (fault: Error) => void
  readonly limits: SnapshotLimits
}

/** Concurrent outgoing transfers per node. */
const SENDING_MAX = 2
/** A follower that lags by at most this many entries counts as caught up. */
const LAG_ENTRIES_MAX = 256

interface Retry {
  readonly at: number
  readonly waitMs: number
}

interface Follower {
  readonly replica: LogReplica
  readonly to: ReplicaId
  readonly node: NodeId
  /** The index with which the follower has caught up. Set once it lags only slightly. */
  caughtUpAt?: Index
}

/**
 * Sends snapshots to followers whose next entry is no longer in the log, or whose state is damaged.
 */
export class Snapshots {
  readonly #nodeReplicas: NodeReplicas
  readonly #cache: WriteBackCache
  readonly #flusher: Flusher
  readonly #options: SnapshotOptions
  readonly #limiter: RateLimiter
  readonly #sending = new Map<number, SnapshotSender>()
  /**
   * Followers that have received a snapshot and still need the log entries after it, by transfer
   * id. Log truncation keeps those entries.
   */
  readonly #catchingUp = new Map<number, Follower>()
  #queue: { readonly replica: LogReplica; readonly to: ReplicaId }[] = []
  readonly #retries = new WeakMap<LogReplica, Map<ReplicaId, Retry>>()
  #transfer = 0
  /** `sent` and `failed` count finished transfers. */
  readonly counts = { sent: 0, failed: 0, sentBytes: 0 }

  constructor(
    nodeReplicas: NodeReplicas,
    cache: WriteBackCache,
    flusher: Flusher,
    options: SnapshotOptions
  ) {
    this.#nodeReplicas = nodeReplicas
    this.#cache = cache
    this.#flusher = flusher
    this.#options = options
    this.#limiter = new RateLimiter(options)
  }

  /** Two transfers to one follower would keep replacing each other. */
  request(replica: LogReplica, to: readonly ReplicaId[]): void {
    for (const follower of to)
      if (!this.isRequested(replica, follower)) this.#queue.push({ replica, to: follower })
    this.#sendMore()
  }

  /** Whether a transfer to the follower `to` is waiting or in progress. */
  isRequested(replica: LogReplica, to: ReplicaId): boolean {
    const transfers = [...this.#queue, ...Array.from(this.#sending.values(), (one) => one.options)]
    return transfers.some((one) => one.replica === replica && one.to === to)
  }

  /** The acknowledged bytes of the group's transfers in progress. */
  sentBytes(group: LogId): number {
    let bytes = 0
    for (const { options, acknowledgedBytes } of this.#sending.values()) {
      if (options.replica.group === group) bytes += acknowledgedBytes
    }
    return bytes
  }

  progressOf(log: LogReplica): readonly TransferProgress[] {
    const senders = [...this.#sending.values()].filter(({ options }) => options.replica === log)
    return senders.map(({ progress }) => progress)
  }

  get transfers(): readonly SnapshotTransfer[] {
    return Array.from(this.#sending, ([id, { options }]) => {
      return { id, log: options.replica.group, node: options.node }
    })
  }

  get sending(): number {
    return this.#sending.size
  }

  tick(): void {
    for (const sender of [...this.#sending.values()]) sender.tick()
    for (const [transfer, follower] of this.#catchingUp) {
      if (!this.#isBehind(follower)) {
        this.#catchingUp.delete(transfer)
        this.#flusher.truncator.unpin(transfer)
      }
    }
    this.#sendMore()
  }

  /**
   * A short lag is not enough: a log that is too large would drop those few entries next. So the
   * follower must also get every entry that existed when its lag became short.
   */
  #isBehind(follower: Follower): boolean {
    const { replica, to, node } = follower
    const { raft, group } = replica
    const match = raft.progress(to)?.match
    if (match === undefined || !replica.isLeader || this.#nodeReplicas.getLog(group) !== replica)
      return false
    const { lastIndex } = raft.status
    if (match + LAG_ENTRIES_MAX >= lastIndex) follower.caughtUpAt ??= lastIndex
    return this.#options.isLinked(node) && match < (follower.caughtUpAt ?? lastIndex)
  }

  reply(reply: SnapshotReply): void {
    const sender = this.#sending.get(reply.transfer)
    if (sender === undefined) return
    const { replica, to } = sender.options
    if (replica.group === reply.group && to === reply.from) sender.onReply(reply)
    if (reply.outcome === 'done') this.#sendMore()
  }

  #sendMore(): void {
    // Wait for a running flush: until it ends, the applied index of the stored state is unknown.
    while (this.#queue.length > 0 && !this.#flusher.busy) {
      const next = this.#next()
      if (next === undefined) return
      this.#send(next.replica, next.to)
    }
  }

  /**
   * Dequeues the next transfer that may start, skipping unresponsive nodes. Transfers to
   * disconnected or unresponsive nodes do not count towards SENDING_MAX, so they block no others.
   */
  #next(): { readonly replica: LogReplica; readonly to: ReplicaId } | undefined {
    const stuck = new Set<NodeId | undefined>()
    let active = 0
    for (const sender of this.#sending.values()) {
      const { node } = sender.options
      if (sender.isStuck) stuck.add(node)
      else if (this.#options.isLinked(node)) active++
    }
    if (active >= SENDING_MAX) return undefined
    const at = this.#queue.findIndex(({ replica, to }) => !stuck.has(replica.nodeOf(to)))
    return at < 0 ? undefined : this.#queue.splice(at, 1)[0]
  }

  #canSend(replica: LogReplica, to: ReplicaId, node: NodeId): boolean {
    if (replica.states.partitions.some(({ quarantine }) => quarantine)) return false
    const index = this.#flusher.durableIndex(replica)
    // A new member could not repeat a merge that came after its snapshot. A leader knows of all
    // merges once it is current, but may need a lagging voter to get there.
    const isVoter = replica.raft.configuration.members.some(
      (one) => one.replica === to && one.voter
    )
    const hasLatestLayout = (replica.isCurrent || isVoter) && index >= replica.changedAt
    if (!replica.isLeader || index === 0 || (replica.states.layout && !hasLatestLayout))
      return false
    if (index < this.#options.indexMinFor(replica, node)) return false
    const level = this.#nodeReplicas.diskSpace.levelOf(node)
    const hasSpace =
      level === 'ok' ||
      (level === 'low' && mayUseLowDisk(replica.group, to, replica.raft.configuration))
    const isDue = this.#options.clock.monotonic() >= (this.#retries.get(replica)?.get(to)?.at ?? 0)
    return this.#options.isLinked(node) && hasSpace && isDue
  }

  #delayRetry(replica: LogReplica, to: ReplicaId): void {
    const retries = this.#retries.get(replica) ?? new Map<ReplicaId, Retry>()
    // The wait doubles, because each attempt costs a window.
    const waitMs = Math.min(3 * RETRY_MS, 2 * (retries.get(to)?.waitMs ?? TICK_MS / 2))
    this.#retries.set(
      replica,
      retries.set(to, { at: this.#options.clock.monotonic() + waitMs, waitMs })
    )
  }

  #send(replica: LogReplica, to: ReplicaId): void {
    const node = replica.nodeOf(to)
    if (node === undefined || !this.#canSend(replica, to, node)) {
      probe('replication: a requested snapshot cannot be sent')
      replica.onSnapshotSent(to, false, 0)
      return
    }
    const metadata = this.#flusher.durableMetadata(replica)
    const groups = replica.states.groups.toSorted((a, b) => a - b)
    const manifest = { ...metadata, groups, layout: replica.states.layout }
    const view = this.#cache.snapshot(...groups)
    const transfer = ++this.#transfer
    this.#flusher.truncator.pin(transfer, replica.group, metadata.index)
    const sender = new SnapshotSender(
      { replica, to, node, transfer, manifest, view },
      {
        send: (to, parts) => {
          for (const { length } of parts) this.counts.sentBytes += length
          return this.#options.send(to, parts)
        },
        isLinked: this.#options.isLinked,
        links: this.#nodeReplicas.links,
        isLogFull: () => this.#flusher.truncator.isOverLimit,
        isOutdated: () => metadata.index < this.#options.indexMinFor(replica, node),
        limiter: this.#limiter,
        now: () => this.#options.clock.monotonic(),
        limits: this.#options.limits,
        isStopped: () => this.#nodeReplicas.isStopped,
        onFault: this.#options.onReadFault,
        onEnd: (_, ok) => {
          this.#sending.delete(transfer)
          if (ok) this.#catchingUp.set(transfer, { replica, to, node })
          else this.#flusher.truncator.unpin(transfer)
          if (ok) this.#retries.get(replica)?.delete(to)
          else this.#delayRetry(replica, to)
          if (ok) this.counts.sent++
          else this.counts.failed++
          replica.onSnapshotSent(to, ok, metadata.index)
        }
      }
    )
    this.#sending.set(transfer, sender)
  }
}
