import type { StateWrite } from '../../platform/state-store.ts'
import type { ClusterMap } from '../../protocol/cluster-map.ts'
import type { GroupId, NodeId } from '../../protocol/ids.ts'
import {
  type DigestClaim,
  encodeFreshness,
  encodeFreshnessReply
} from '../../protocol/node-messages.ts'
import { Audit } from '../../replication/consistency-check.ts'
import type { Room } from '../../replication/disk-space.ts'
import { Flusher } from '../../replication/flusher.ts'
import { ReplicaHost, type TransactionShell } from '../../replication/replica-host.ts'
import { Scans } from '../../replication/scans.ts'
import { Snapshots } from '../../replication/snapshots.ts'
import { FreshnessRounds } from '../../replication/staleness.ts'
import { Sweeper } from '../../replication/ttl-sweeper.ts'
import { isSoundRecord } from '../../state/keys.ts'
import { cutShort } from '../../storage/errors.ts'
import { type NodeLog, openLog } from '../../storage/log.ts'
import { Overlay } from '../../storage/write-back-cache.ts'
import type { ClusterClock } from '../cluster/cluster-clock.ts'
import type { Versions } from '../cluster/versions.ts'
import { MOVE_DEFAULTS } from '../limits.ts'
import { NodeOutbox } from '../message-batching.ts'
import type { MachineOptions } from '../ports.ts'
import type { ClockNote } from './clock-record.ts'
import { type Identity, UnusableData } from './identity.ts'
import { LOG_END_KEY, readNote } from './node-records.ts'
import { openState } from './open-replicas.ts'
import { NodeNotes } from './rollback-detection.ts'

/** Everything that keeps this node's replicas: what is on disk, and who moves it there and back. */
export interface Keeping {
  readonly log: NodeLog
  readonly overlay: Overlay
  readonly host: ReplicaHost
  readonly flusher: Flusher
  readonly snapshots: Snapshots
  readonly scans: Scans
  readonly audit: Audit
  readonly freshness: FreshnessRounds
  /** What goes on by time alone; call it at each tick of the node, `now` monotonic. */
  readonly tick: (now: number) => void
}

export interface KeepingShell {
  /** What is new of the disks of others, to be kept. */
  readonly lifeNotes: () => readonly StateWrite[]
  readonly bootNonce: number
  readonly time: ClusterClock
  readonly clockNote: ClockNote
  readonly room: Room & { unflushedBytes: number }
  readonly transactions: TransactionShell
  /** See HostOptions. */
  readonly leads: (group: GroupId) => void
  readonly versions: Versions
  readonly isLinked: (node: NodeId) => boolean
  readonly tellDigests: (claims: readonly DigestClaim[]) => void
  /** A replica was found damaged: it must stay so over restarts. */
  readonly onDamage: (group: GroupId) => void
  readonly fatal: (fault: Error) => void
  /** See HostOptions. */
  readonly fill: () => boolean
  /** The latest one. */
  readonly map: () => ClusterMap | undefined
  /** The node has ended: what is still on its way from the disk finds nothing open. */
  readonly ended: () => boolean
}

/** Opens log and state. Throws UnusableData, LogCorrupt, StoreNewer, or DiskFault. */
export function openKeeping(
  options: MachineOptions,
  identity: Identity,
  shell: KeepingShell
): Keeping {
  const { transport, clock, timers, limits } = options
  const { fatal, isLinked, room } = shell
  const log = openWholeLog(options, identity)
  const overlay = new Overlay(options.store, {
    onFault: fatal,
    isSound: isSoundRecord,
    version: shell.versions.own
  })
  const host = new ReplicaHost({
    self: transport.self,
    clock,
    trusted: shell.time,
    timers,
    log,
    room,
    outbox: new NodeOutbox(transport, shell.bootNonce),
    fatal,
    onlooker: options.onlooker,
    fill: shell.fill,
    transactions: shell.transactions,
    limits,
    leads: shell.leads,
    objection: (operation) => shell.versions.objection(operation),
    clusterVersion: () => shell.versions.cluster,
    syncStallMs: limits.syncStallMs,
    snapshotsWanted: (replica, to) => snapshots.want(replica, to)
  })
  const notes = new NodeNotes({ ...shell, clock, log, lives: shell.lifeNotes })
  const flusher = new Flusher(host, overlay, { ...limits, clock, fatal, isLinked, notes })
  const snapshots = snapshotsOf({ host, overlay, flusher }, options, shell)
  const audit = auditOf(host, options, shell)
  const freshness = freshnessOf(host, options, shell.bootNonce)
  const sweeper = new Sweeper(host, overlay, fatal)
  const tick = (now: number): void => {
    room.unflushedBytes = flusher.unflushedBytes
    overlay.tend(now, room.level)
    snapshots.tick()
    freshness.tick(now)
    if (room.level !== 'full') sweeper.tick(now)
  }
  const scans = new Scans(host, overlay, fatal)
  return { log, overlay, host, flusher, snapshots, scans, audit, freshness, tick }
}

/** Throws when the log is not all that was durable once. */
export function openWholeLog(
  { disk, store, limits }: Pick<MachineOptions, 'disk' | 'store' | 'limits'>,
  identity: Identity
): NodeLog {
  const log = openLog(disk, { segmentBytes: limits.segmentBytes })
  if (identity.logBorn && log.groups().length === 0) {
    throw new UnusableData('the log of this data directory is gone: start with an empty one')
  }
  const [logEnd = 0] = readNote(store, LOG_END_KEY, 1) ?? []
  if (log.durableSequence < logEnd) throw cutShort(log.durableSequence, logEnd)
  return log
}

function snapshotsOf(
  { host, overlay, flusher }: Pick<Keeping, 'host' | 'overlay' | 'flusher'>,
  { transport, clock, timers, limits, stateLimits }: MachineOptions,
  { fatal, isLinked, map, ended }: KeepingShell
): Snapshots {
  return new Snapshots(host, overlay, flusher, {
    clock,
    timers,
    bytesPerSecond: () => (map()?.settings ?? MOVE_DEFAULTS).moveBytesPerSecond,
    send: (node, parts) => transport.send(node, parts, 'bulk'),
    answer: (node, parts) => transport.send(node, parts),
    isLinked,
    openState: (group, opened) => openState({ overlay, stateLimits, fatal, ended }, group, opened),
    fatal,
    limits
  })
}

function auditOf(
  host: ReplicaHost,
  { transport, logger }: MachineOptions,
  { tellDigests, onDamage }: KeepingShell
): Audit {
  return new Audit(host, {
    self: transport.self,
    tell: tellDigests,
    onDamage: (replica, reason) => {
      if (replica.damage !== undefined) return
      logger.log('error', 'replica damaged', { reason })
      replica.condemn(reason)
      onDamage(replica.group)
    }
  })
}

function freshnessOf(
  host: ReplicaHost,
  { timers, transport }: MachineOptions,
  bootNonce: number
): FreshnessRounds {
  return new FreshnessRounds({
    host,
    timers,
    ask: (node, round, groups) => {
      transport.send(node, encodeFreshness({ nonce: bootNonce, round, groups }))
    },
    tell: (node, nonce, told) => {
      transport.send(node, encodeFreshnessReply({ nonce, ...told }))
    }
  })
}
