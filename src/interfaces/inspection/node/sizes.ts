import type { Replica } from '../../../core/replication/replica.ts'
import { dataSpan } from '../../../core/state/row-keys.ts'
import type { RangePage } from '../../../core/storage/cache/range-read.ts'
import type { Reports } from '../queries.ts'
import { runTasks, type StoreReader } from './store-reader.ts'

const ALL_ROWS = { gte: Uint8Array.of(0), lt: Uint8Array.of(0xff) }
const SAMPLE_ROWS = 16
/** A report samples the rows of this many partitions. Hashing makes the others similar. */
const SAMPLED_PARTITIONS_MAX = 4
/** An estimate reads only the indexes of the store's files, so many can run at a time. */
const ESTIMATES_MAX = 32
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
 * Estimates the sizes of partitions. The store's own estimate can be too low, since it omits recent
 * writes and counts compressed bytes, so an estimate from sampled rows is used if it is larger.
 */
export class PartitionSizes {
  readonly #sizes = new WeakMap<Replica, Size>()

  report(
    reader: StoreReader,
    replicas: readonly Replica[],
    now: number,
    done: (report: Reports['sizes']) => void
  ): void {
    const outdated = replicas
      .filter((replica) => this.#isOutdated(replica, now))
      .sort((a, b) => b.state.keyCount - a.state.keyCount)
    const respond = (): void =>
      done(replicas.map((one) => [one.group, one.state.keyCount, this.#sizes.get(one)?.bytes ?? 0]))
    sampleRowBytes(reader, outdated.slice(0, SAMPLED_PARTITIONS_MAX), (rowBytes) => {
      const typical = medianOf([...rowBytes.values()])
      const measure = (replica: Replica, finish: () => void): void =>
        reader.estimateBytes(replica, ALL_ROWS, (storedBytes) => {
          const { keyCount: keys, applied } = replica.state
          const sampled = Math.round(keys * (rowBytes.get(replica) ?? typical))
          const bytes = keys === 0 ? 0 : Math.max(storedBytes, sampled)
          this.#sizes.set(replica, { at: now, applied: applied.index, keys, bytes })
          finish()
        })
      runTasks(outdated, measure, respond, ESTIMATES_MAX)
    })
  }

  #isOutdated(replica: Replica, now: number): boolean {
    const { keyCount, applied } = replica.state
    const size = this.#sizes.get(replica)
    if (size === undefined) return keyCount > 0
    if (Math.abs(keyCount - size.keys) > CHANGE_SHARE * size.keys) return true
    return applied.index !== size.applied && now - size.at >= REFRESH_MS
  }
}

/** Estimates the average size of a row in each replica. */
function sampleRowBytes(
  reader: StoreReader,
  replicas: readonly Replica[],
  done: (rowBytes: ReadonlyMap<Replica, number>) => void
): void {
  const rowBytes = new Map<Replica, number>()
  const [gte, lt] = dataSpan({ start: new Uint8Array(0), end: undefined })
  const sample = (replica: Replica, finish: () => void): void =>
    reader.read(replica, { range: { gte, lt }, limit: SAMPLE_ROWS }, (page) => {
      const keys = Math.max(1, replica.state.keyCount)
      rowBytes.set(replica, extrapolate(page, keys) / keys)
      finish()
    })
  runTasks(replicas, sample, () => done(rowBytes))
}

const medianOf = (values: readonly number[]): number =>
  values.toSorted((a, b) => a - b)[(values.length - 1) >> 1] ?? 0

/**
 * Estimates the total size of `keys` rows from the median of a sample. A sample cut short by large
 * values is not representative, so in that case only its own size is returned.
 */
function extrapolate({ entries }: RangePage, keys: number): number {
  const sizes = entries.map(([key, value]) => key.length + value.length)
  const median = sizes.length < SAMPLE_ROWS ? 0 : medianOf(sizes)
  return sizes.reduce((sum, size) => sum + size, median * Math.max(0, keys - sizes.length))
}
