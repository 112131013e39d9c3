import type { Disk } from '../../../base/platform/disk.ts'
import type { SyncTime } from '../../../base/protocol/health/report.ts'
import { STATUS_MS } from '../../../base/protocol/timing.ts'
import type { NodeDeps } from '../../runtime/ports.ts'
import { observeSyncs } from '../../storage/disk/disk-metrics.ts'

const SAMPLES = 9
/**
 * Each bound ignores this many samples at its end of the range. So the upper bound rises seconds
 * before the lower one, and disks that become slow together never seem to differ.
 */
const OUTLIERS = 2
const SAMPLE_AGE_MS_MAX = 90_000

type Deps = Pick<NodeDeps, 'busyMs' | 'clock' | 'disk'>

/**
 * Measures how long the disk takes to sync. A busy thread notices the end of a sync late, so the
 * result is a pair of bounds.
 */
export class SyncTimer {
  /** The disk whose syncs are measured. */
  readonly disk: Disk
  readonly #deps: Deps
  #sum = { count: 0, leastMs: 0, mostMs: 0 }
  #samples: (SyncTime & { readonly at: number })[] = []
  #sampleAt = 0
  #tickAt = Number.NEGATIVE_INFINITY
  /** Events are polled between two ticks, so any sync that ended before this has been noticed. */
  #previousTickAt = Number.NEGATIVE_INFINITY

  constructor(deps: Deps) {
    this.#deps = deps
    this.disk = observeSyncs(deps.disk, () => this.#onStart())
  }

  /** Undefined while there are too few samples. */
  get latest(): SyncTime | undefined {
    if (this.#samples.length < SAMPLES) return undefined
    const ranked = (bound: keyof SyncTime, rank: number): number =>
      this.#samples.map((sample) => sample[bound]).sort((a, b) => a - b)[rank] as number
    return {
      leastMs: Math.floor(ranked('leastMs', OUTLIERS)),
      mostMs: Math.ceil(Math.max(ranked('mostMs', SAMPLES - 1 - OUTLIERS), this.#sustainedMs))
    }
  }

  /**
   * The lowest upper bound that was current in the last two seconds. An idle node syncs a slow disk
   * only every few seconds, so by its samples alone it would seem fast for too long.
   */
  get #sustainedMs(): number {
    const from = this.#samples.findLastIndex(({ at }) => this.#tickAt - at >= OUTLIERS * STATUS_MS)
    return Math.min(...this.#samples.slice(Math.max(0, from)).map(({ mostMs }) => mostMs))
  }

  tick(now: number): void {
    this.#previousTickAt = this.#tickAt
    this.#tickAt = now
    if (now < this.#sampleAt) return
    // A sample is the mean of the syncs that end within this time. An idle node syncs too.
    this.#sampleAt = now + STATUS_MS
    const { count, leastMs, mostMs } = this.#sum
    this.#sum = { count: 0, leastMs: 0, mostMs: 0 }
    if (count > 0) this.#samples.push({ at: now, leastMs: leastMs / count, mostMs: mostMs / count })
    this.#samples = this.#samples.slice(-SAMPLES).filter(({ at }) => now - at < SAMPLE_AGE_MS_MAX)
  }

  #onStart(): () => void {
    const { clock, busyMs } = this.#deps
    const startedAt = clock.monotonic()
    const busyBeforeMs = busyMs()
    return () => {
      const elapsedMs = clock.monotonic() - startedAt
      const idleMs = elapsedMs - (busyMs() - busyBeforeMs)
      this.#sum.count++
      this.#sum.leastMs += Math.max(0, idleMs, this.#previousTickAt - startedAt)
      this.#sum.mostMs += elapsedMs
    }
  }
}
