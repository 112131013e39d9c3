import type { ClusterMap } from '../../../base/protocol/cluster-map.ts'
import { SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import type { Flusher } from '../../replication/log/flusher.ts'
import type { ReplicaHost } from '../../replication/replica-host.ts'
import type { WriteBackCache } from '../../storage/cache/write-back-cache.ts'
import type { NodeDeps } from '../ports.ts'
import { ERASED_KEY, readRecord, recordWrite } from './records/node-records.ts'

interface ErasureDeps extends Pick<NodeDeps, 'store' | 'logger'> {
  readonly host: ReplicaHost
  readonly cache: WriteBackCache
  readonly flusher: Flusher
  readonly map: () => ClusterMap | undefined
  /** Whether replicas are being opened or closed. */
  readonly isBusy: () => boolean
}

/**
 * After history was turned off, removes the deleted and replaced values from all files of this
 * node. Ordinary compactions leave some garbage for ever. An erasure that a restart interrupts is
 * repeated.
 */
export class Erasure {
  readonly #deps: ErasureDeps
  #erasedVersion: number
  #steps: Iterator<void> | undefined

  /** Throws DiskFault. */
  constructor(deps: ErasureDeps) {
    this.#deps = deps
    this.#erasedVersion = readRecord(deps.store, ERASED_KEY, 1)?.[0] ?? 0
  }

  get isPending(): boolean {
    return this.#wantedVersion > this.#erasedVersion
  }

  tick(): void {
    if (!this.isPending || this.#deps.host.isStopped) return
    this.#steps ??= this.#erase(this.#wantedVersion)
    if (this.#steps.next().done) this.#steps = undefined
  }

  get #wantedVersion(): number {
    return this.#deps.map()?.history?.lastOff ?? 0
  }

  /** Each `yield` waits for the next tick. */
  *#erase(version: number): Iterator<void> {
    const { host, cache, flusher, logger } = this.#deps
    while (!this.#hasDeletedBlocks(version)) yield
    const counters = Array.from(
      host.replicas(),
      ({ group, state }) => [group, state.counter] as const
    )
    const applied = Array.from(host.logs(), (log) => [log, log.states.applied.index] as const)
    for (const [log, index] of applied)
      while (host.getLog(log.group) === log && flusher.durableIndex(log) < index) yield
    while (cache.isDeleting || cache.isReceivingSnapshot) yield
    const [, lastSegment] = host.log.segmentRange()
    flusher.truncator.dropSegments()
    cache.purge()
    while (cache.isPurging || host.log.segmentRange()[0] <= lastSegment) yield
    // A stop would save these changes. They go last, so that running watches have passed them.
    for (const [group, counter] of counters) host.watches.evictUpTo(group, counter)
    cache.writeNodeRecord(recordWrite(ERASED_KEY, [version]))
    this.#erasedVersion = version
    logger.log('info', 'deleted values erased', {})
  }

  #hasDeletedBlocks(version: number): boolean {
    const { host, isBusy } = this.#deps
    const histories = [...host.replicas()].flatMap(({ group, state }) =>
      group === SYSTEM_GROUP ? [] : state.history
    )
    return (
      !isBusy() &&
      histories.every((one) => one.settings.version >= version && one.droppedBlocks === 0)
    )
  }
}
