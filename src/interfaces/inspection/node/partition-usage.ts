import type { Coroutine } from '../../../base/platform/coroutine.ts'
import { partitionOfGroup, SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import type { Cause } from '../../../base/protocol/inspection/causes.ts'
import { RECENT_MS, REQUEST_HOLD_MS } from '../../../base/protocol/timing.ts'
import type { Replica } from '../../../core/replication/replica.ts'
import type { ReporterDeps } from '../ports.ts'
import type { PartitionReport } from '../queries.ts'
import { SizeCauseSearch } from './size-causes.ts'
import type { PartitionSizes } from './sizes.ts'
import type { StoreReader } from './store-reader.ts'

const SEARCHED_PARTITIONS_MAX = 10
/** No search starts after this time. The next report goes on with the remaining partitions. */
const SEARCH_MS_MAX = REQUEST_HOLD_MS

interface FoundCause {
  readonly at: number
  readonly bytes: number
  readonly cause: Cause | undefined
}

/** Reports the work that this node has sampled, and the sizes of the partitions that it leads. */
export class PartitionUsageReporter {
  readonly #deps: ReporterDeps
  readonly #sizes: PartitionSizes
  readonly #causes = new WeakMap<Replica, FoundCause>()

  constructor(deps: ReporterDeps, sizes: PartitionSizes) {
    this.#deps = deps
    this.#sizes = sizes
  }

  *report(reader: StoreReader): Coroutine<readonly PartitionReport[]> {
    const { nodeReplicas, requests, clock } = this.#deps
    const now = clock.monotonic()
    const led = [...nodeReplicas.replicas()].filter(
      ({ group, isLeader, hasState }) => group !== SYSTEM_GROUP && isLeader && hasState
    )
    const sizes = yield* this.#sizes.report(reader, led, now)
    const largestFirst = sizes
      .map(([, keys, bytes], i) => ({ replica: led[i] as Replica, keys, bytes }))
      .sort((a, b) => b.bytes - a.bytes)
    const deadline = clock.monotonic() + SEARCH_MS_MAX
    for (const { replica, bytes } of largestFirst.slice(0, SEARCHED_PARTITIONS_MAX)) {
      const known = this.#causes.get(replica)
      const isCurrent =
        known && now - known.at < RECENT_MS && Math.abs(bytes - known.bytes) <= bytes / 4
      if (isCurrent || clock.monotonic() >= deadline) continue
      const cause = yield* new SizeCauseSearch(reader, replica).run()
      this.#causes.set(replica, { at: now, bytes, cause })
    }
    return [
      ...Array.from(requests.work.recent(now), ([partition, work]) => ({ partition, work })),
      ...largestFirst.map(({ replica, keys, bytes }, i) => {
        const cause = i < SEARCHED_PARTITIONS_MAX ? this.#causes.get(replica)?.cause : undefined
        return { partition: partitionOfGroup(replica.group), size: { keys, bytes, cause } }
      })
    ]
  }
}
