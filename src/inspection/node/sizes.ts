import type { Replica } from '../../replication/replica.ts'
import { dataSpan } from '../../state/row-keys.ts'
import type { RangePage } from '../../storage/range-read.ts'
import type { Reports } from '../queries.ts'
import { runTasks, type StoreReader } from './store-reader.ts'

const ALL_ROWS = { gte: Uint8Array.of(0), lt: Uint8Array.of(0xff) }
const SAMPLE_ROWS = 16
const REFRESH_MS = 60_000
/** A partition is measured again at once if its number of keys has changed by this share. */
const CHANGE_SHARE = 0.1

interface Size {
  readonly at: number
  readonly applied: number
  readonly keys: number
  readonly bytes: number
}

/**
 * Estimates the sizes of partitions. The store's own estimate omits recent writes and counts
 * compressed bytes, so a sample of the rows provides a lower limit.
 */
export class PartitionSizes {
  readonly #sizes = new WeakMap<Replica, Size>()

  report(
    reader: StoreReader,
    replicas: readonly Replica[],
    now: number,
    done: (report: Reports['sizes']) => void
  ): void {
    runTasks(
      replicas.filter((replica) => this.#isOutdated(replica, now)),
      (replica, finish) => this.#measure(reader, replica, now, finish),
      () =>
        done(
          replicas.map((one) => [one.group, one.state.keyCount, this.#sizes.get(one)?.bytes ?? 0])
        )
    )
  }

  #isOutdated(replica: Replica, now: number): boolean {
    const { keyCount, applied } = replica.state
    const size = this.#sizes.get(replica)
    if (size === undefined) return keyCount > 0
    if (Math.abs(keyCount - size.keys) > CHANGE_SHARE * size.keys) return true
    return applied.index !== size.applied && now - size.at >= REFRESH_MS
  }

  #measure(reader: StoreReader, replica: Replica, at: number, finish: () => void): void {
    const { keyCount: keys, applied } = replica.state
    const [gte, lt] = dataSpan({ start: new Uint8Array(0), end: undefined })
    reader.read(replica, { range: { gte, lt }, limit: SAMPLE_ROWS }, (page) => {
      reader.estimateBytes(replica, ALL_ROWS, (storedBytes) => {
        const bytes = keys === 0 ? 0 : Math.max(storedBytes, extrapolate(page, keys))
        this.#sizes.set(replica, { at, applied: applied.index, keys, bytes })
        finish()
      })
    })
  }
}

/**
 * Estimates the size of `keys` rows from the median of a sample. If large values cut the sample
 * short, it is not representative, so only the sampled rows count.
 */
function extrapolate({ entries }: RangePage, keys: number): number {
  const sizes = entries.map(([key, value]) => key.length + value.length).sort((a, b) => a - b)
  const median = sizes.length < SAMPLE_ROWS ? 0 : (sizes[sizes.length >> 1] as number)
  return sizes.reduce((sum, size) => sum + size, median * Math.max(0, keys - sizes.length))
}
