import { unreachable } from '../../../base/platform/assert.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import { type Coroutine, runCoroutine } from '../../../base/platform/coroutine.ts'
import { awaitDisk } from '../../../base/platform/disk.ts'
import { isError } from '../../../base/platform/errors.ts'
import { sumOf } from '../../../base/platform/sum.ts'
import { Malformed } from '../../../base/protocol/bytes.ts'
import type { GroupId, LogId, NodeId } from '../../../base/protocol/ids.ts'
import type { SnapshotChunk, SnapshotReply } from '../../../base/protocol/links/node-messages.ts'
import { SNAPSHOT_REPLY } from '../../../base/protocol/links/node-messages.ts'
import { ABSENT_MS } from '../../../base/protocol/timing.ts'
import { decodeConfiguration } from '../../raft/codec.ts'
import type { Index } from '../../raft/types.ts'
import type { StateDamaged } from '../../state/rows/damage.ts'
import type { WriteBackCache } from '../../storage/write-back-cache.ts'
import type { LogReplica } from '../log/log-replica.ts'
import type { Flusher } from '../maintenance/flusher.ts'
import type { NodeReplicas } from '../node-replicas.ts'
import { openStates, type StateDeps } from '../stored-states.ts'
import { decodeManifest, type Manifest } from './manifest.ts'
import { SnapshotReceiver } from './snapshot-receiver.ts'
import { DISCONNECTED_MS_MAX } from './snapshot-sender.ts'
import {
  type Finding,
  type Offer,
  SnapshotSpace,
  type SnapshotSpaceDeps
} from './snapshot-space.ts'

/*
 * A snapshot is the flushed state of a log's partitions. A follower needs one if the log no longer
 * has its next entry, or if its own state is damaged. snapshots.ts chooses the sender, and
 * snapshot-sender.ts streams the chunks. A flushed state is committed, so any replica may send it,
 * and it stays valid when the leader changes.
 *
 * At the receiver, each log has at most one transfer, which is:
 * - receiving: the rows are verified, and stored as a new generation beside the state in use. The
 *   sender may go silent, or the replica catch up from the log; the rows are then deleted.
 * - paused: the disk has no room. snapshot-space.ts decides whether to wait, to discard the old
 *   state, to only verify the rest, or to give up.
 * - installing: all rows are durable, and the transfer can no longer be aborted. One batch switches
 *   all partitions, and Raft continues after the snapshot's index. A damaged replica is instead
 *   opened again, as after a restart.
 *
 * Invariants:
 * 1. After a crash, the store has the old states or the new ones, never a mixture. The exception is
 *    a discarded state, which is durably marked as missing before it is deleted.
 * 2. A replica keeps its log and its vote throughout, so a transfer costs the group no majority.
 * 3. A snapshot may replace partitions that splits and merges have put into other local logs. It is
 *    refused while such a log still needs them (`#mayReplace`), which is checked at its first chunk
 *    and again before the switch.
 */

/** A sender that is silent for this long has given up or crashed. */
const SILENT_MS_MAX = DISCONNECTED_MS_MAX + 3 * ABSENT_MS

type Chunk = SnapshotChunk & { readonly page: Uint8Array }

interface Transfer extends Offer {
  readonly receiver: SnapshotReceiver
  readonly space: SnapshotSpace
}

/** The node's part in a snapshot that brings partitions of another local log, or of none. */
export interface PartitionOwners {
  /** Whether logs are being opened or closed, so that a partition may only seem to have none. */
  readonly isBusy: boolean
  /** Closes `source`, whose host the snapshot at `index` of `log` replaces. */
  onAdopted(log: LogReplica, source: LogReplica, index: Index): void
  /** Whether another local log may still come to the entry that adopts the partitions of `log`. */
  awaitsAdoption(log: LogReplica): boolean
  /** Deletes a log if it is known to have been merged, or to have left this node. */
  removeIfEnded(log: LogReplica): void
  /** Completes the splits and merges that are flushed, or that damage has made pointless. */
  settle(): void
}

interface IncomingDeps extends SnapshotSpaceDeps, Pick<StateDeps, 'stateLimits'> {
  readonly nodeReplicas: NodeReplicas
  readonly cache: WriteBackCache
  readonly flusher: Flusher
  readonly owners: () => PartitionOwners
  readonly sendReply: (node: NodeId, parts: readonly Uint8Array[]) => void
  /** Takes the replica of `log` out of service, because a state that it has received is damaged. */
  readonly markDamaged: (log: LogId, damage: StateDamaged) => void
  /** Takes a replica out of service until a snapshot replaces its state, also across restarts. */
  readonly markDiscarded: (log: LogReplica) => void
  readonly fatal: (fault: Error) => void
}

/** Receives and installs snapshots. */
export class IncomingSnapshots {
  /** `received` counts finished transfers. */
  readonly counts = { received: 0, receivedBytes: 0 }
  readonly #deps: IncomingDeps
  readonly #nodeReplicas: NodeReplicas
  readonly #receiving = new Map<LogId, Transfer>()
  readonly #findings = new Map<LogId, Finding>()
  /** The logs whose stored state is being dropped. Their transfers can neither go on nor end. */
  readonly #discarding = new Set<LogId>()
  #repaired: LogReplica[] = []

  constructor(deps: IncomingDeps) {
    this.#deps = deps
    this.#nodeReplicas = deps.nodeReplicas
  }

  get receiving(): number {
    return this.#receiving.size
  }

  get #writingBytes(): number {
    return sumOf(this.#receiving.values(), ({ receiver }) => receiver.writingBytes)
  }

  /** Whether the store should return its garbage as fast as it can. */
  get needsSpace(): boolean {
    return [...this.#receiving.values()].some(({ space }) => space.isShort)
  }

  /** Whether the last snapshot of some log did not fit on the disk. */
  get hasLackedRoom(): boolean {
    return [...this.#findings.values()].some(({ type }) => type === 'too-large')
  }

  /** Call when snapshots are about to become smaller. Those that wait for space start again. */
  retryAll(): void {
    for (const [group, { type }] of this.#findings)
      if (type === 'too-large') this.#findings.delete(group)
    for (const transfer of this.#receiving.values()) this.#restartIfPaused(transfer)
  }

  /**
   * Call before deleting `groups`. A snapshot that brings one of them prevents that, so it starts
   * again if it waits for the space that they take.
   */
  restartWaitingFor(groups: readonly GroupId[]): void {
    for (const transfer of this.#receiving.values())
      if (transfer.manifest.groups.some((one) => groups.includes(one)))
        this.#restartIfPaused(transfer)
  }

  #restartIfPaused({ node, log, receiver }: Transfer): void {
    if (receiver.isPaused && this.forget(log.group)) this.#reply(node, receiver.first, 'refused')
  }

  /** The partitions of the snapshots that are arriving, or whose states are not yet in use. */
  get groups(): ReadonlySet<GroupId> {
    return new Set([...this.#receiving.values()].flatMap(({ manifest }) => manifest.groups))
  }

  /**
   * Returns the damaged replicas whose stored state has been replaced since the last call. The
   * caller must close them at once, and open them again as after a restart.
   */
  takeRepaired(): readonly LogReplica[] {
    const repaired = this.#repaired
    if (repaired.length > 0) this.#repaired = []
    for (const { group } of repaired) this.#end(group)
    return repaired
  }

  /**
   * Aborts transfers whose sender has gone silent, or whose replica has caught up from the log.
   * Makes room for those that wait for it.
   */
  tick(now: number): void {
    for (const [group, transfer] of this.#receiving) {
      const { log, receiver, manifest } = transfer
      if (receiver.isComplete || this.#nodeReplicas.isStopped) continue
      const isUseful = this.#nodeReplicas.getLog(group) === log && canUse(log, manifest.index)
      if (isUseful && receiver.isPaused) this.#makeRoom(transfer, now)
      else if (!isUseful || now - receiver.lastChunkAt >= SILENT_MS_MAX) {
        probe('replication: an obsolete incoming snapshot is aborted')
        this.forget(group)
      }
    }
  }

  #makeRoom(transfer: Transfer, now: number): void {
    const { node, log, manifest, receiver, space } = transfer
    receiver.lastChunkAt = now
    receiver.resume()
    if (!receiver.isPaused || this.#discarding.has(log.group)) return
    const mayDiscard = (): boolean =>
      log.leaderNode === node &&
      !this.#deps.owners().awaitsAdoption(log) &&
      this.#mayReplace(node, log, receiver.first, manifest)
    const remedy = space.remedy(now, mayDiscard)
    switch (remedy) {
      case 'wait':
        return
      case 'discard':
        return this.#run(this.#discard(transfer))
      case 'verify':
        probe('replication: a snapshot is verified without being stored')
        return receiver.skipWrites()
      case 'give-up':
        probe('replication: a snapshot does not fit on the disk')
        this.#findings.set(log.group, space.tooLarge(now))
        this.forget(log.group)
        return this.#reply(node, receiver.first, 'refused')
      default:
        unreachable(remedy)
    }
  }

  /** The mark is durable first. Otherwise a restart would take the missing state for lost data. */
  *#discard({ log, manifest }: Offer): Coroutine {
    const { cache, owners, markDiscarded } = this.#deps
    probe('replication: a state is discarded to make room for a snapshot')
    this.#nodeReplicas.observer?.onEvent(log, 'discard')
    owners().settle()
    markDiscarded(log)
    if (this.#nodeReplicas.isStopped) return
    // A replica that was damaged when it opened does not know its guests.
    const unheld = manifest.groups.filter((group) => this.#nodeReplicas.logOf(group) === undefined)
    this.#discarding.add(log.group)
    yield* this.#syncLog()
    yield* awaitDisk((done) => cache.drop([...log.states.groups, ...unheld], done))
    this.#discarding.delete(log.group)
  }

  #run(coroutine: Coroutine): void {
    runCoroutine(coroutine, () => this.#nodeReplicas.isStopped)
  }

  #syncLog(): Coroutine {
    return awaitDisk((done) => this.#nodeReplicas.log.commit(done))
  }

  /**
   * Aborts the snapshot of a log. Returns false while it is being installed, or the old state
   * dropped.
   */
  forget(group: LogId): boolean {
    const receiver = this.#receiving.get(group)?.receiver
    if (receiver?.isComplete || this.#discarding.has(group)) return false
    receiver?.abort()
    this.#end(group)
    return true
  }

  chunk(node: NodeId, chunk: Chunk): void {
    this.counts.receivedBytes += chunk.page.length
    const log = this.#nodeReplicas.getLog(chunk.group)
    if (log === undefined || chunk.to !== log.id || log.isDormant) return
    if (this.#nodeReplicas.diskSpace.level === 'full' && this.forget(chunk.group)) {
      probe('replication: a snapshot is refused for lack of disk space')
      this.#reply(node, chunk, 'refused')
      return
    }
    const running = this.#receiving.get(chunk.group)
    const isRunning = running?.node === node && running.receiver.matches(chunk)
    // Room is made only for a snapshot of the current leader.
    const outlivesTerm = isRunning && !running.space.isShort && !log.raft.isLeader
    if (chunk.term < log.raft.status.term && !outlivesTerm) {
      probe('replication: a snapshot of an earlier term is refused')
      this.#reply(node, chunk, 'refused')
      return
    }
    if (running !== undefined && !isRunning) {
      const known = running.receiver
      // The chunk belongs to another transfer. Switch to that one only if the current transfer is
      // incomplete, this is chunk 0, and its term is not older.
      if (chunk.sequence !== 0 || chunk.term < known.first.term || !this.forget(chunk.group)) {
        probe('replication: a chunk of another transfer is ignored')
        // A sender that was replaced does not know it.
        if (running.node !== node) this.#reply(node, chunk, 'refused')
        return
      }
      probe('replication: a new snapshot replaces an unfinished one')
    }
    const receiver = this.#receiving.get(chunk.group)?.receiver ?? this.#receive(node, log, chunk)
    if (receiver === undefined) return
    receiver.lastChunkAt = this.#nodeReplicas.clock.monotonic()
    receiver.receive(chunk)
  }

  #receive(node: NodeId, log: LogReplica, chunk: SnapshotChunk): SnapshotReceiver | undefined {
    const manifest = decodeManifest(chunk.group, chunk.metadata.slice())
    if (manifest.term > chunk.term)
      throw new Malformed('the snapshot has a higher term than its message')
    if (!canUse(log, manifest.index)) {
      probe('replication: a snapshot arrives whose index is already applied')
      this.#reply(node, chunk, 'done')
      return undefined
    }
    if (chunk.sequence !== 0) probe('replication: a snapshot arrives without its first chunk')
    const offer = { node, log, manifest }
    const space = new SnapshotSpace(this.#deps, offer, this.#findings.get(log.group))
    if (
      chunk.sequence !== 0 ||
      !space.isWorthTrying ||
      !this.#mayReplace(node, log, chunk, manifest)
    ) {
      this.#reply(node, chunk, 'refused')
      return undefined
    }
    return this.#begin(offer, chunk, space)
  }

  #begin(offer: Offer, chunk: SnapshotChunk, space: SnapshotSpace): SnapshotReceiver {
    const { node, log, manifest } = offer
    this.#nodeReplicas.observer?.onEvent(log, 'receive')
    this.#findings.delete(log.group)
    const refuse = (): void => {
      this.#end(log.group)
      this.#reply(node, chunk, 'refused')
    }
    const receiver = new SnapshotReceiver(
      chunk,
      manifest,
      this.#deps.cache.receive(...manifest.groups),
      {
        takeSpace: (bytes) =>
          !this.#discarding.has(log.group) && space.take(bytes, this.#writingBytes),
        acknowledge: (next) => this.#reply(node, chunk, 'more', next),
        onComplete: () => this.#run(this.#install(node, log, receiver)),
        onVerified: () => {
          this.#findings.set(log.group, space.verified(this.#nodeReplicas.clock.monotonic()))
          refuse()
        },
        onDamaged: refuse,
        onFault: this.#deps.fatal
      }
    )
    this.#receiving.set(chunk.group, { ...offer, receiver, space })
    if (log.damage !== undefined)
      this.#deps.flusher.truncator.pin(incomingPin(chunk.group), chunk.group, manifest.index)
    return receiver
  }

  /** Whether the snapshot takes no partition from a log that still needs it. */
  #mayReplace(node: NodeId, log: LogReplica, chunk: SnapshotChunk, manifest: Manifest): boolean {
    if (log.damage === undefined && !this.#hasHandedOver(node, log, chunk, manifest)) return false
    const owners = this.#deps.owners()
    // Once the transfer has begun, no other log opens or receives its partitions.
    const isNew = !this.#receiving.has(log.group)
    const arriving = isNew ? this.groups : new Set<GroupId>()
    for (const group of manifest.groups) {
      const holder = this.#nodeReplicas.logOf(group)
      if (arriving.has(group) || (isNew && holder === undefined && owners.isBusy)) return false
      if (holder === undefined || holder === log) continue
      probe('replication: a snapshot has partitions of another log')
      if (!isMergedInto(holder, log, manifest) || holder.installing) return false
      if (!manifest.groups.includes(holder.group)) {
        owners.removeIfEnded(holder)
        return false
      }
    }
    return true
  }

  /**
   * Whether the partitions that have left the log are safe in their new one. If this replica has
   * the entry of a split, it may be one of the majority that has their data, and must apply it.
   */
  #hasHandedOver(
    node: NodeId,
    log: LogReplica,
    { from, to, term }: SnapshotChunk,
    { layout }: Manifest
  ): boolean {
    const { index = 0, term: splitTerm } = layout?.lastSplit ?? {}
    if (index <= log.states.applied.index || log.raft.term(index) !== splitTerm)
      return this.#deps.flusher.durableIndex(log) >= log.changedAt
    probe('replication: a follower applies a split before a snapshot')
    log.requiredIndex = index
    // The sender need not be that leader.
    log.receive(log.nodeOf(from) ?? node, { type: 'heartbeat', from, to, term, commit: index })
    return false
  }

  #end(group: GroupId): void {
    this.#receiving.delete(group)
    this.#deps.flusher.truncator.unpin(incomingPin(group))
  }

  *#install(node: NodeId, log: LogReplica, receiver: SnapshotReceiver): Coroutine {
    const { first, manifest } = receiver
    const isUseful = this.#nodeReplicas.getLog(log.group) === log && canUse(log, manifest.index)
    if (!isUseful || !this.#mayReplace(node, log, first, manifest)) {
      probe('replication: the log overtakes an incoming snapshot')
      receiver.abort()
      this.#end(log.group)
      this.#reply(node, first, isUseful ? 'refused' : 'done')
      return
    }
    this.#nodeReplicas.observer?.onEvent(log, 'install')
    const owners = this.#deps.owners()
    owners.settle()
    const logs = new Set([
      log,
      ...manifest.groups.flatMap((group) => this.#nodeReplicas.logOf(group) ?? [])
    ])
    const replaced = [...logs].flatMap(({ states }) => states.groups)
    for (const group of replaced) this.#deps.cache.abandon(group)
    this.#nodeReplicas.beginInstall(log)
    for (const source of logs) if (source !== log) owners.onAdopted(log, source, manifest.index)
    const kept = new Set(manifest.groups)
    const dropped = replaced.filter((group) => !kept.has(group))
    // Sync the log first: if startup finds a group only in the store, it reports the log as lost.
    yield* this.#syncLog()
    yield* awaitDisk((done) => receiver.finish(dropped, done))
    yield* this.#switchStates(log, first)
    this.counts.received++
    this.#reply(node, first, 'done')
  }

  /** A damaged replica cannot switch while it runs, and is opened again instead. */
  *#switchStates(log: LogReplica, { from, term }: SnapshotChunk): Coroutine {
    const states = log.damage === undefined ? yield* openStates(this.#deps, log.group) : undefined
    if (isError(states)) this.#deps.markDamaged(log.group, states)
    if (states === undefined || isError(states) || log.damage !== undefined) {
      this.#repaired.push(log)
      return
    }
    this.#end(log.group)
    this.#deps.flusher.setDurable(log, states.applied)
    this.#deps.owners().settle()
    const configuration = decodeConfiguration(states.host.configuration)
    const snapshot = { ...states.applied, configuration }
    this.#nodeReplicas.finishInstall(log, states, {
      type: 'snapshot-received',
      from,
      term,
      snapshot
    })
  }

  #reply(
    node: NodeId,
    { group, from, to, transfer }: SnapshotChunk,
    outcome: SnapshotReply['outcome'],
    next = 0
  ): void {
    this.#deps.sendReply(
      node,
      SNAPSHOT_REPLY.encode({ group, from: to, to: from, transfer, next, outcome })
    )
  }
}

/**
 * An intact replica needs a snapshot that is ahead of its state. A damaged one can use any that its
 * log continues, because it applies the later entries again.
 */
function canUse({ damage, states, raft }: LogReplica, index: Index): boolean {
  return damage === undefined ? index > states.applied.index : index + 1 >= raft.status.firstIndex
}

/** Given that the snapshot of `log` has a partition of `source`: whether that is due to a merge. */
function isMergedInto({ states }: LogReplica, log: LogReplica, { layout }: Manifest): boolean {
  return states.release?.target === log.group && (layout?.epoch ?? 0) >= states.epoch
}

/** The id under which an incoming snapshot pins the log. Outgoing transfers have positive ids. */
const incomingPin = (group: LogId): number => -1 - group
