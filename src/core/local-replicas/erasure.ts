import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import { SYSTEM_GROUP } from '../../base/protocol/ids.ts'
import type { ReplicaStorage } from '../replication/maintenance/flusher.ts'
import type { ReplicaPort } from '../replication/partition/replica-port.ts'
import { PendingDeletions } from '../replication/sweeping/pending-deletions.ts'
import { Sweeper } from '../replication/sweeping/sweeper.ts'
import { ERASED_KEY, readRecord, recordWrite } from '../runtime/node-records.ts'
import type { NodeDeps } from '../runtime/ports.ts'

interface ErasureDeps
  extends Pick<NodeDeps, 'store' | 'logger' | 'deleteUnusedKeys'>,
    ReplicaStorage {
  readonly map: () => ClusterMap | undefined
  /** Whether replicas are being opened or closed. */
  readonly isBusy: () => boolean
}

/**
 * After history was turned off, removes the deleted and replaced values from all files of this
 * node. Ordinary compactions leave some garbage for ever. An erasure that a restart interrupts is
 * repeated.
 *
 * Some values are deleted only in the background. So a leader lets its partition take the new
 * settings of the history only when those are gone. That tells all replicas to rewrite their files,
 * and keeps a history that is turned on again from recording the values.
 */
export class Erasure {
  readonly #deps: ErasureDeps
  #erasedVersion: number
  #steps: Iterator<void> | undefined
  readonly #deletions = new PendingDeletions((replica) => this.#versionToPass(replica))
  readonly #sweeper: Sweeper
  /** The latest run of `deleteUnusedKeys`. `isComplete` is undefined until it ends. */
  #unusedKeys: { readonly version: number; isComplete?: boolean } = { version: 0, isComplete: true }

  /** Throws DiskFault. */
  constructor(deps: ErasureDeps) {
    this.#deps = deps
    this.#sweeper = new Sweeper(this.#deletions, deps.nodeReplicas)
    this.#erasedVersion = readRecord(deps.store, ERASED_KEY, 1)?.[0] ?? 0
  }

  get isPending(): boolean {
    return this.#wantedVersion > this.#erasedVersion
  }

  /** Whether a partition that this node leads must not take the new settings of the history yet. */
  holds(replica: ReplicaPort): boolean {
    const version = this.#versionToPass(replica)
    if (version === undefined) return false
    return !this.#deletions.isDone(replica) || !this.#hasDeletedUnusedKeys(version)
  }

  tick(now: number): void {
    if (!this.isPending || this.#deps.nodeReplicas.isStopped) return
    this.#sweeper.tick(now)
    this.#steps ??= this.#erase(this.#wantedVersion)
    if (this.#steps.next().done) this.#steps = undefined
  }

  get #wantedVersion(): number {
    return this.#deps.map()?.history?.lastOff ?? 0
  }

  #versionToPass({ group, state }: ReplicaPort): number | undefined {
    const version = this.#wantedVersion
    if (group === SYSTEM_GROUP || !this.isPending) return undefined
    return state.history.settings.version < version ? version : undefined
  }

  /** Starts `deleteUnusedKeys` for `version`, unless that has run already or is still running. */
  #hasDeletedUnusedKeys(version: number): boolean {
    const { deleteUnusedKeys } = this.#deps
    const latest = this.#unusedKeys
    if (latest.isComplete === undefined) return false
    if (deleteUnusedKeys === undefined || latest.version >= version) return true
    this.#unusedKeys = { version }
    deleteUnusedKeys((isComplete) => {
      this.#unusedKeys = { version, isComplete }
    })
    return false
  }

  /** Each `yield` waits for the next tick. */
  *#erase(version: number): Iterator<void> {
    const { nodeReplicas, cache, flusher, logger } = this.#deps
    while (!this.#hasDeletedBlocks(version)) yield
    const counters = Array.from(
      nodeReplicas.replicas(),
      ({ group, state }) => [group, state.counter] as const
    )
    // Backups and snapshots keep copies of deleted values until they have ended and are purged.
    const hasBackups = ([group, counter]: (typeof counters)[number]): boolean => {
      const replica = nodeReplicas.get(group)
      return !!replica?.hasState && replica.state.backups.all.some((one) => one.position <= counter)
    }
    while (counters.some(hasBackups)) yield
    const applied = Array.from(
      nodeReplicas.logs(),
      (log) => [log, log.states.applied.index] as const
    )
    for (const [log, index] of applied)
      while (nodeReplicas.getLog(log.group) === log && flusher.durableIndex(log) < index) yield
    while (cache.isDeleting || cache.isReceivingSnapshot) yield
    const [, lastSegment] = nodeReplicas.log.segmentRange()
    flusher.truncator.dropSegments()
    cache.purge()
    while (cache.isPurging || nodeReplicas.log.segmentRange()[0] <= lastSegment) yield
    // A stop would save these changes. They go last, so that running watches have passed them.
    for (const [group, counter] of counters) nodeReplicas.watches.evictUpTo(group, counter)
    cache.writeNodeRecord(recordWrite(ERASED_KEY, [version]))
    this.#erasedVersion = version
    if (this.#unusedKeys.version >= version && this.#unusedKeys.isComplete === false)
      logger.log('warn', 'erasure incomplete', {})
    else logger.log('info', 'deleted values erased', {})
  }

  #hasDeletedBlocks(version: number): boolean {
    const { nodeReplicas, isBusy } = this.#deps
    const histories = [...nodeReplicas.replicas()].flatMap(({ group, state }) =>
      group === SYSTEM_GROUP ? [] : state.history
    )
    return (
      !isBusy() &&
      histories.every((one) => one.settings.version >= version && one.droppedBlocks === 0)
    )
  }
}
