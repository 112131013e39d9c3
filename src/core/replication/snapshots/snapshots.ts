import type { Clock, Timers } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import { Malformed } from '../../../base/protocol/bytes.ts'
import type { GroupId, NodeId, ReplicaId } from '../../../base/protocol/ids.ts'
import {
  encodeSnapshotReply,
  type SnapshotChunk,
  type SnapshotReply
} from '../../../base/protocol/node-messages.ts'
import { decodeConfiguration, decodeSnapshotMetadata } from '../../raft/codec.ts'
import type { Index } from '../../raft/types.ts'
import type { StateMachine } from '../../state/state-machine.ts'
import type { WriteBackCache } from '../../storage/cache/write-back-cache.ts'
import type { Flusher } from '../flusher.ts'
import type { Replica } from '../replica.ts'
import type { ReplicaHost } from '../replica-host.ts'
import { SnapshotReceiver } from './snapshot-receiver.ts'
import {
  DISCONNECTED_MS_MAX,
  RateLimiter,
  type SnapshotLimits,
  SnapshotSender
} from './snapshot-sender.ts'

interface SnapshotOptions {
  readonly clock: Clock
  readonly timers: Timers
  /** The current rate limit for all outgoing transfers together. */
  readonly bytesPerSecond: () => number
  /** Sends a chunk over the link's channel for bulk data. */
  readonly send: (node: NodeId, parts: readonly Uint8Array[]) => boolean
  /** Sends the reply to a chunk over the link's main channel. */
  readonly sendReply: (node: NodeId, parts: readonly Uint8Array[]) => boolean
  readonly openState: (group: GroupId, done: (state: StateMachine) => void) => void
  readonly isLinked: (node: NodeId) => boolean
  /** Called if the state that is being sent is damaged or cannot be read. */
  readonly onReadFault: (fault: Error) => void
  readonly fatal: (fault: Error) => void
  readonly limits: SnapshotLimits
}

/** A sender that is silent for this long has given up or crashed. */
const SILENT_MS_MAX = DISCONNECTED_MS_MAX + 30_000
/** Concurrent outgoing transfers per node. */
const SENDING_MAX = 2
/** A follower that lags by at most this many entries counts as caught up. */
const LAG_ENTRIES_MAX = 256

interface Follower {
  readonly replica: Replica
  readonly to: ReplicaId
  readonly node: NodeId
  /** The index with which the follower has caught up. Set once it lags only slightly. */
  caughtUpAt?: Index
}

/**
 * Sends snapshots to followers whose next entry is no longer in the log, and receives and installs
 * snapshots from other leaders. A snapshot also repairs a damaged replica, which keeps its log and
 * votes until the copy is complete.
 */
export class Snapshots {
  readonly #host: ReplicaHost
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
  #queue: { readonly replica: Replica; readonly to: ReplicaId }[] = []
  readonly #receiving = new Map<GroupId, SnapshotReceiver>()
  #repaired: Replica[] = []
  #transfer = 0
  /** `sent`, `failed` and `received` count finished transfers. */
  readonly counts = { sent: 0, failed: 0, received: 0, sentBytes: 0, receivedBytes: 0 }

  constructor(
    host: ReplicaHost,
    cache: WriteBackCache,
    flusher: Flusher,
    options: SnapshotOptions
  ) {
    this.#host = host
    this.#cache = cache
    this.#flusher = flusher
    this.#options = options
    this.#limiter = new RateLimiter(options)
  }

  request(replica: Replica, to: readonly ReplicaId[]): void {
    for (const follower of to) this.#queue.push({ replica, to: follower })
    this.#sendMore()
  }

  /** Whether a transfer to the follower `to` is waiting or in progress. */
  isRequested(replica: Replica, to: ReplicaId): boolean {
    const transfers = [...this.#queue, ...Array.from(this.#sending.values(), (one) => one.options)]
    return transfers.some((one) => one.replica === replica && one.to === to)
  }

  /**
   * Returns the damaged replicas whose stored state has been replaced since the last call. The
   * caller must close them at once, and open them again as after a restart.
   */
  takeRepaired(): readonly Replica[] {
    const repaired = this.#repaired
    if (repaired.length > 0) this.#repaired = []
    for (const { group } of repaired) this.#endReceiving(group)
    return repaired
  }

  /** The acknowledged bytes of the group's transfers in progress. */
  sentBytes(group: GroupId): number {
    let bytes = 0
    for (const { options, acknowledgedBytes } of this.#sending.values()) {
      if (options.replica.group === group) bytes += acknowledgedBytes
    }
    return bytes
  }

  get inProgress(): { readonly sending: number; readonly receiving: number } {
    return { sending: this.#sending.size, receiving: this.#receiving.size }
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
    for (const [group, receiver] of this.#receiving) this.#abortIfObsolete(group, receiver)
  }

  /**
   * A short lag is not enough: a log that is too large would drop those few entries next. So the
   * follower must also get every entry that existed when its lag became short.
   */
  #isBehind(follower: Follower): boolean {
    const { replica, to, node } = follower
    const { raft, group } = replica
    const match = raft.progress(to)?.match
    if (match === undefined || !replica.isLeader || this.#host.get(group) !== replica) return false
    const { lastIndex } = raft.status
    if (match + LAG_ENTRIES_MAX >= lastIndex) follower.caughtUpAt ??= lastIndex
    return this.#options.isLinked(node) && match < (follower.caughtUpAt ?? lastIndex)
  }

  /** Aborts the transfer and returns true if disk space is too low for a second state copy. */
  #abortIfDiskLow(receiver: SnapshotReceiver | undefined): boolean {
    if (this.#host.diskSpace.level === 'ok' || receiver?.isComplete) return false
    if (receiver !== undefined) {
      receiver.abort()
      this.#endReceiving(receiver.first.group)
    }
    return true
  }

  /**
   * Aborts the incoming snapshot of a removed group. Returns false if it is too late, because the
   * snapshot is being installed.
   */
  forget(group: GroupId): boolean {
    const receiver = this.#receiving.get(group)
    if (receiver?.isComplete) return false
    receiver?.abort()
    this.#endReceiving(group)
    return true
  }

  /** Aborts a transfer if its sender has gone silent or the replica has caught up from the log. */
  #abortIfObsolete(group: GroupId, receiver: SnapshotReceiver): void {
    if (receiver.isComplete) return
    const replica = this.#host.get(group)
    const isUseful = replica === undefined || canUse(replica, receiver.metadata.index)
    const silentMs = this.#options.clock.monotonic() - receiver.lastChunkAt
    if (isUseful && silentMs < SILENT_MS_MAX) return
    probe('replication: an obsolete incoming snapshot is aborted')
    receiver.abort()
    this.#endReceiving(group)
  }

  reply(reply: SnapshotReply): void {
    const sender = this.#sending.get(reply.transfer)
    if (sender === undefined) return
    const { replica, to } = sender.options
    if (replica.group === reply.group && to === reply.from) sender.onReply(reply)
    if (reply.outcome === 'done') this.#sendMore()
  }

  chunk(node: NodeId, chunk: SnapshotChunk & { readonly page: Uint8Array }): void {
    this.counts.receivedBytes += chunk.page.length
    const replica = this.#host.get(chunk.group)
    if (replica === undefined || chunk.to !== replica.id) return
    let receiver = this.#receiving.get(chunk.group)
    if (this.#abortIfDiskLow(receiver)) {
      probe('replication: a snapshot is refused for lack of disk space')
      this.#reply(node, chunk, { next: 0, outcome: 'refused' })
      return
    }
    if (chunk.term < replica.raft.status.term) {
      probe('replication: a snapshot of an earlier term is refused')
      this.#reply(node, chunk, { next: 0, outcome: 'refused' })
      return
    }
    if (receiver !== undefined && !receiver.matches(chunk)) {
      // The chunk belongs to another transfer. Switch to that one only if the current transfer is
      // incomplete, this is chunk 0, and its term is not older.
      if (receiver.isComplete || chunk.sequence !== 0 || chunk.term < receiver.first.term) {
        probe('replication: a chunk of another transfer is ignored')
        return
      }
      probe('replication: a new snapshot replaces an unfinished one')
      receiver.abort()
      this.#endReceiving(chunk.group)
      receiver = undefined
    }
    receiver ??= this.#receive(node, replica, chunk)
    if (receiver === undefined) return
    receiver.lastChunkAt = this.#options.clock.monotonic()
    receiver.receive(chunk)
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
  #next(): { readonly replica: Replica; readonly to: ReplicaId } | undefined {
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

  #send(replica: Replica, to: ReplicaId): void {
    const report = (ok: boolean, index: number): void => {
      replica.onSnapshotSent(to, ok, index)
    }
    const node = replica.nodeOf(to)
    const index = this.#flusher.durableIndex(replica.group)
    const canReceive =
      node !== undefined &&
      this.#options.isLinked(node) &&
      this.#host.diskSpace.levelOf(node) === 'ok'
    if (!replica.isLeader || !canReceive || index === 0) {
      probe('replication: a requested snapshot cannot be sent')
      report(false, 0)
      return
    }
    const metadata = this.#flusher.durableMetadata(replica)
    const view = this.#cache.snapshot(replica.group)
    const transfer = ++this.#transfer
    this.#flusher.truncator.pin(transfer, replica.group, metadata.index)
    const sender = new SnapshotSender(
      { replica, to, node, transfer, metadata, view },
      {
        send: (to, parts) => {
          for (const { length } of parts) this.counts.sentBytes += length
          return this.#options.send(to, parts)
        },
        isLinked: this.#options.isLinked,
        isLogFull: () => this.#flusher.truncator.isOverLimit,
        limiter: this.#limiter,
        now: () => this.#options.clock.monotonic(),
        limits: this.#options.limits,
        isStopped: () => this.#host.isStopped,
        onFault: this.#options.onReadFault,
        onEnd: (_, ok) => {
          this.#sending.delete(transfer)
          if (ok) this.#catchingUp.set(transfer, { replica, to, node })
          else this.#flusher.truncator.unpin(transfer)
          if (ok) this.counts.sent++
          else this.counts.failed++
          report(ok, metadata.index)
        }
      }
    )
    this.#sending.set(transfer, sender)
  }

  #receive(node: NodeId, replica: Replica, chunk: SnapshotChunk): SnapshotReceiver | undefined {
    const metadata = decodeSnapshotMetadata(chunk.metadata.slice())
    if (metadata.term > chunk.term)
      throw new Malformed('the snapshot has a higher term than its message')
    if (!canUse(replica, metadata.index)) {
      probe('replication: a snapshot arrives whose index is already applied')
      this.#reply(node, chunk, { next: 0, outcome: 'done' })
      return undefined
    }
    if (chunk.sequence !== 0) {
      probe('replication: a snapshot arrives without its first chunk')
      this.#reply(node, chunk, { next: 0, outcome: 'refused' })
      return undefined
    }
    this.#host.observer?.onEvent(replica, 'receive')
    const writer = this.#cache.receive(chunk.group)
    const receiver = new SnapshotReceiver(chunk, metadata, writer, {
      acknowledge: (next) => this.#reply(node, chunk, { next, outcome: 'more' }),
      onComplete: () => this.#install(node, replica, receiver),
      onDamaged: () => {
        this.#endReceiving(chunk.group)
        this.#reply(node, chunk, { next: 0, outcome: 'refused' })
      },
      onFault: this.#options.fatal
    })
    this.#receiving.set(chunk.group, receiver)
    if (replica.damage !== undefined)
      this.#flusher.truncator.pin(incomingPin(chunk.group), chunk.group, metadata.index)
    return receiver
  }

  #endReceiving(group: GroupId): void {
    this.#receiving.delete(group)
    this.#flusher.truncator.unpin(incomingPin(group))
  }

  #install(node: NodeId, replica: Replica, receiver: SnapshotReceiver): void {
    const { first, metadata } = receiver
    const { group } = replica
    if (!canUse(replica, metadata.index)) {
      probe('replication: the log overtakes an incoming snapshot')
      receiver.abort()
      this.#endReceiving(group)
      this.#reply(node, first, { next: 0, outcome: 'done' })
      return
    }
    this.#host.observer?.onEvent(replica, 'install')
    replica.beginInstall()
    // Sync the log first: if startup finds a group only in the store, it reports the log as lost.
    this.#host.log.commit((failed) => {
      if (failed !== undefined) this.#options.fatal(failed)
      else if (!this.#host.isStopped) this.#switchState(node, replica, receiver)
    })
  }

  #switchState(node: NodeId, replica: Replica, receiver: SnapshotReceiver): void {
    const { first } = receiver
    const { group } = replica
    receiver.finish((fault) => {
      if (fault !== undefined) {
        this.#options.fatal(fault)
        return
      }
      if (replica.damage !== undefined) {
        this.counts.received++
        this.#repaired.push(replica)
        this.#reply(node, first, { next: 0, outcome: 'done' })
        return
      }
      this.#options.openState(group, (state) => {
        this.#endReceiving(group)
        this.counts.received++
        this.#flusher.setDurable(group, state.applied)
        const configuration = decodeConfiguration(state.configuration)
        replica.finishInstall(state, {
          type: 'snapshot-received',
          from: first.from,
          term: first.term,
          snapshot: { ...state.applied, configuration }
        })
        this.#reply(node, first, { next: 0, outcome: 'done' })
      })
    })
  }

  #reply(
    node: NodeId,
    { group, from, to, transfer }: SnapshotChunk,
    status: Pick<SnapshotReply, 'next' | 'outcome'>
  ): void {
    const reply = { group, from: to, to: from, transfer, ...status }
    this.#options.sendReply(node, encodeSnapshotReply(reply))
  }
}

/**
 * An intact replica needs a snapshot that is ahead of its state. A damaged one can use any that its
 * log continues, because it applies the later entries again.
 */
function canUse({ damage, state, raft }: Replica, index: Index): boolean {
  return damage === undefined ? index > state.applied.index : index + 1 >= raft.status.firstIndex
}

/** The id under which an incoming snapshot pins the log. Outgoing transfers have positive ids. */
const incomingPin = (group: GroupId): number => -1 - group
