import { probe } from '../../../base/platform/code-probe.ts'
import { sum } from '../../../base/platform/sum.ts'
import type { SnapshotTransfer, TransferProgress } from '../../../base/protocol/health/report.ts'
import type { LogId, NodeId, ReplicaId } from '../../../base/protocol/ids.ts'
import type { SnapshotOrder, SnapshotReply } from '../../../base/protocol/links/node-messages.ts'
import type { Index } from '../../raft/types.ts'
import type { WriteBackCache } from '../../storage/write-back-cache.ts'
import type { LogReplica } from '../log/log-replica.ts'
import type { Flusher } from '../maintenance/flusher.ts'
import type { NodeReplicas } from '../node-replicas.ts'
import { KeptEntries, type KeptEntriesDeps } from './kept-entries.ts'
import {
  ORDER_MS,
  PeerTransfers,
  type PeerTransfersDeps,
  type Receiver,
  SENDING_MAX,
  type Transfer
} from './peer-transfers.ts'
import { type SnapshotLimits, SnapshotSender } from './snapshot-sender.ts'
import { mayUseLowDisk } from './snapshot-space.ts'
import { TransferPace, type TransferPaceDeps } from './transfer-pace.ts'

/** The pause after a failed transfer doubles within these bounds, since each costs a window. */
const PAUSE_MS = { min: 100, max: 3_000 }

interface SnapshotsDeps
  extends PeerTransfersDeps,
    TransferPaceDeps,
    Pick<KeptEntriesDeps, 'isCurrent'> {
  readonly nodeReplicas: NodeReplicas
  readonly cache: WriteBackCache
  readonly flusher: Flusher
  /** Sends a chunk over the link's channel for bulk data. */
  readonly send: (node: NodeId, parts: readonly Uint8Array[]) => boolean
  /** Called if the state that is being sent is damaged or cannot be read. */
  readonly onReadFault: (fault: Error) => void
  readonly limits: SnapshotLimits
}

interface Retry {
  readonly at: number
  readonly waitMs: number
}

/** A receiver to which this node is not sending. */
interface Waiting extends Receiver {
  /** Set on a follower that was asked to send. */
  readonly order?: SnapshotOrder & { readonly until: number }
  /** Set on a leader while another node sends: the index of that snapshot. */
  awaitedIndex?: Index
}

/**
 * Gets snapshots to followers whose next entry is no longer in the log, or whose state is damaged.
 * The leader sends one itself, asks a follower to, or waits for a transfer that is already running.
 */
export class Snapshots {
  readonly pace: TransferPace
  /** `sent` and `failed` count finished transfers. */
  readonly counts = { sent: 0, failed: 0, sentBytes: 0 }
  readonly #deps: SnapshotsDeps
  readonly #peers: PeerTransfers
  readonly #kept: KeptEntries
  readonly #sending = new Map<number, SnapshotSender>()
  readonly #waiting = new Set<Waiting>()
  readonly #retries = new WeakMap<LogReplica, Map<ReplicaId, Retry>>()
  #transfer = 0

  constructor(deps: SnapshotsDeps) {
    this.#deps = deps
    this.pace = new TransferPace(deps)
    this.#peers = new PeerTransfers(deps)
    this.#kept = new KeptEntries({ ...deps, truncator: deps.flusher.truncator })
  }

  /** Two transfers to one follower would keep replacing each other. */
  request(replica: LogReplica, followers: readonly ReplicaId[]): void {
    for (const to of followers) {
      const node = replica.nodeOf(to)
      if (node === undefined) replica.onSnapshotSent(to, false, 0)
      else if (!this.#isRequested(replica, to)) this.#waiting.add({ replica, to, node })
    }
    this.#serveWaiting()
  }

  onOrder(leader: NodeId, order: SnapshotOrder): void {
    const { nodeReplicas, clock } = this.#deps
    const { group, from, to } = order
    const replica = nodeReplicas.getLog(group)
    const node = replica?.nodeOf(to)
    if (replica?.leaderNode !== leader || replica.raft.leader !== from) return
    if (node === undefined || this.#isRequested(replica, to)) return
    const until = clock.monotonic() + ORDER_MS
    this.#waiting.add({ replica, to, node, order: { ...order, until } })
    this.#serveWaiting()
  }

  #isRequested(replica: LogReplica, to: ReplicaId): boolean {
    const all = [...this.#waiting, ...Array.from(this.#sending.values(), (one) => one.options)]
    return all.some((one) => one.replica === replica && one.to === to)
  }

  /** The transfers of the local logs, whichever node sends them. */
  get #running(): readonly Transfer[] {
    const own = Array.from(this.#sending.values(), ({ options: { replica, node }, progress }) => {
      return { replica, node, progress }
    })
    return [...this.#peers.all, ...own]
  }

  /** The acknowledged bytes of the log's running transfers. */
  sentBytes(log: LogId): number {
    const running = this.#running.filter(({ replica }) => replica.group === log)
    return sum(running.map(({ progress }) => progress.acknowledgedBytes))
  }

  progressOf(log: LogReplica): readonly TransferProgress[] {
    return this.#running.filter(({ replica }) => replica === log).map(({ progress }) => progress)
  }

  /** Those that this node sends. */
  get transfers(): readonly SnapshotTransfer[] {
    return Array.from(this.#sending, ([id, { options, progress }]) => {
      return { id, log: options.replica.group, node: options.node, progress }
    })
  }

  get sending(): number {
    return this.#sending.size
  }

  tick(now: number): void {
    this.pace.tick(now)
    this.#peers.tick(now)
    for (const sender of [...this.#sending.values()]) sender.tick()
    const hasRoom = this.#deps.nodeReplicas.diskSpace.level === 'ok'
    for (const { replica, node, progress } of this.#running) {
      if (hasRoom || replica.isLeader) this.#kept.keep(replica, node, progress.index)
      else this.#kept.release(replica, node)
    }
    this.#kept.tick(now)
    this.#serveWaiting()
  }

  reply(reply: SnapshotReply): void {
    const sender = this.#sending.get(reply.transfer)
    if (sender === undefined) return
    const { replica, to } = sender.options
    if (replica.group === reply.group && to === reply.from) sender.onReply(reply)
    if (reply.outcome === 'done') this.#serveWaiting()
  }

  #serveWaiting(): void {
    for (const one of this.#waiting) {
      const isServed = one.order ? this.#serveOrder(one, one.order) : this.#serveRequest(one)
      if (isServed) this.#waiting.delete(one)
    }
  }

  /** Returns whether the wait is over. */
  #serveOrder(receiver: Receiver, order: NonNullable<Waiting['order']>): boolean {
    const { flusher, clock } = this.#deps
    const { replica, to, node } = receiver
    if (replica.raft.currentTerm !== order.term || clock.monotonic() > order.until) {
      probe('replication: a follower drops the order for a snapshot')
      // This replica may lead by now, and wait for the transfer.
      replica.onSnapshotSent(to, false, 0)
      return true
    }
    const isFlushed = flusher.durableIndex(replica) >= Math.max(order.indexMin, replica.changedAt)
    if (!isFlushed || !this.#hasSnapshot(replica) || !this.#mayBegin(node)) return false
    this.#send(receiver, order)
    return true
  }

  /** Returns whether the wait is over. */
  #serveRequest(waiting: Waiting): boolean {
    const { replica, to, node, awaitedIndex } = waiting
    const running = this.#peers.find(replica, node) ?? this.#orderFor(waiting)
    if (running !== undefined && replica.isLeader) {
      waiting.awaitedIndex = running.progress.index
      this.#kept.keep(replica, node, running.progress.index)
      return false
    }
    if (awaitedIndex !== undefined) {
      // If the transfer has failed, the receiver rejects the next append, and Raft asks again.
      this.#delayRetry(replica, to)
      replica.onSnapshotSent(to, true, awaitedIndex)
    } else if (!this.#mayBegin(node)) return false
    else if (this.#canSend(waiting))
      this.#send(waiting, { from: replica.id, term: replica.raft.currentTerm })
    else {
      probe('replication: a requested snapshot cannot be sent')
      if (running === undefined) this.#kept.release(replica, node)
      replica.onSnapshotSent(to, false, 0)
    }
    return true
  }

  /**
   * A follower gets only the first attempt. It never sends to a voter, which may have to delete its
   * own state for lack of space, and does that only for a snapshot of the leader.
   */
  #orderFor(waiting: Waiting): Transfer | undefined {
    const { replica, to, node, awaitedIndex } = waiting
    const isFirst = awaitedIndex === undefined && !this.#retries.get(replica)?.has(to)
    if (!isFirst || isVoter(replica, to)) return undefined
    const follower = this.#peers.followerFor(replica, node, this.sending)
    if (follower === undefined || !this.#canSend(waiting)) return undefined
    return this.#peers.order(follower, waiting, this.#deps.flusher.durableIndex(replica))
  }

  /**
   * During a flush, the applied index of the stored state is unknown. Transfers to disconnected or
   * unresponsive nodes do not count towards SENDING_MAX, so they block no others.
   */
  #mayBegin(node: NodeId): boolean {
    const { flusher, isLinked } = this.#deps
    let active = 0
    for (const { isStuck, options } of this.#sending.values()) {
      if (isStuck && options.node === node) return false
      if (!isStuck && isLinked(options.node)) active++
    }
    return active < SENDING_MAX && !flusher.busy
  }

  #isOpen(replica: LogReplica): boolean {
    return this.#deps.nodeReplicas.getLog(replica.group) === replica
  }

  /** Whether the store has a whole state of the replica. */
  #hasSnapshot(replica: LogReplica): boolean {
    const { damage, installing, states } = replica
    if (damage !== undefined || installing || !this.#isOpen(replica)) return false
    const isFlushed = this.#deps.flusher.durableIndex(replica) > 0
    return isFlushed && !states.partitions.some(({ quarantine }) => quarantine)
  }

  #canSend({ replica, to, node }: Receiver): boolean {
    const { nodeReplicas, flusher, clock, indexMinFor, isLinked } = this.#deps
    if (!replica.isLeader || !this.#hasSnapshot(replica)) return false
    const index = flusher.durableIndex(replica)
    // A new member could not repeat a merge that came after its snapshot. A leader knows of all
    // merges once it is current, but may need a lagging voter to get there.
    const hasLatestLayout =
      (replica.isCurrent || isVoter(replica, to)) && index >= replica.changedAt
    if ((replica.states.layout && !hasLatestLayout) || index < indexMinFor(replica, node))
      return false
    const level = nodeReplicas.diskSpace.levelOf(node)
    const hasSpace =
      level === 'ok' ||
      (level === 'low' && mayUseLowDisk(replica.group, to, replica.raft.configuration))
    const isDue = clock.monotonic() >= (this.#retries.get(replica)?.get(to)?.at ?? 0)
    return isLinked(node) && hasSpace && isDue
  }

  #delayRetry(replica: LogReplica, to: ReplicaId): void {
    const retries = this.#retries.getOrInsertComputed(replica, () => new Map<ReplicaId, Retry>())
    const waitMs = Math.min(PAUSE_MS.max, 2 * (retries.get(to)?.waitMs ?? PAUSE_MS.min / 2))
    retries.set(to, { at: this.#deps.clock.monotonic() + waitMs, waitMs })
  }

  #send(
    { replica, to, node }: Receiver,
    { from, term }: Pick<SnapshotOrder, 'from' | 'term'>
  ): void {
    const { nodeReplicas, cache, flusher, clock, isLinked, limits, indexMinFor } = this.#deps
    const metadata = flusher.durableMetadata(replica)
    const groups = replica.states.groups.toSorted((a, b) => a - b)
    const manifest = { ...metadata, groups, layout: replica.states.layout }
    const view = cache.snapshotToSend(...groups)
    const transfer = ++this.#transfer
    this.#kept.keep(replica, node, metadata.index)
    const sender = new SnapshotSender(
      { replica, from, to, term, node, transfer, manifest, view },
      {
        send: (to, parts) => {
          for (const { length } of parts) this.counts.sentBytes += length
          return this.#deps.send(to, parts)
        },
        isLinked,
        links: nodeReplicas.links,
        isOpen: () => this.#isOpen(replica),
        isLogFull: () => flusher.truncator.isOverUsualLimit,
        isOutdated: () => metadata.index < indexMinFor(replica, node),
        pace: this.pace,
        now: () => clock.monotonic(),
        limits,
        isStopped: () => nodeReplicas.isStopped,
        onFault: this.#deps.onReadFault,
        onEnd: (ended, ok) => this.#onEnd(ended, ok)
      }
    )
    this.#sending.set(transfer, sender)
  }

  #onEnd({ options }: SnapshotSender, ok: boolean): void {
    const { replica, to, node, transfer, manifest } = options
    this.#sending.delete(transfer)
    if (ok) {
      this.counts.sent++
      this.#retries.get(replica)?.delete(to)
    } else {
      this.counts.failed++
      this.#kept.release(replica, node)
      this.#delayRetry(replica, to)
    }
    replica.onSnapshotSent(to, ok, manifest.index)
  }
}

const isVoter = ({ raft }: LogReplica, id: ReplicaId): boolean =>
  raft.configuration.members.some(({ replica, voter }) => replica === id && voter)
