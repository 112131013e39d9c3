import type { Coroutine } from '../../../base/platform/coroutine.ts'
import { sumOf } from '../../../base/platform/sum.ts'
import type { Replica } from '../../../core/replication/replica.ts'
import { ALL_PAGES_SPAN } from '../../../core/state/redis/pages.ts'
import { dataSpan } from '../../../core/state/rows/row-keys.ts'
import type { RangePage } from '../../../core/storage/cache/range-read.ts'
import type { Reports } from '../queries.ts'
import { runTasks, type StoreReader } from './store-reader.ts'

const ALL_ROWS = { gte: Uint8Array.of(0), lt: Uint8Array.of(0xff) }
const SAMPLE_ROWS = 16
/** A report samples the rows of this many partitions. Hashing makes the others similar. */
const SAMPLED_PARTITIONS_MAX = 4
/** An estimate reads only the indexes of the store's files, so many can run at a time. */
const ESTIMATES_MAX = 32
/** A report reads the pages of large Redis values in this many partitions, up to a total size. */
const PAGED_PARTITIONS_MAX = 64
const PAGE_BYTES_MAX = 16 * 1024 * 1024
const PAGES_PER_READ = 256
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
 * The row of a large Redis value does not show its size, so its pages are added to that estimate.
 */
export class PartitionSizes {
  readonly #sizes = new WeakMap<Replica, Size>();

  *report(
    reader: StoreReader,
    replicas: readonly Replica[],
    now: number
  ): Coroutine<Reports['sizes']> {
    const outdated = replicas
      .filter((replica) => this.#isOutdated(replica, now))
      .sort((a, b) => b.state.keyCount - a.state.keyCount)
    const sampled = outdated.slice(0, SAMPLED_PARTITIONS_MAX)
    const rowBytes = yield* runTasks(sampled, (replica) => sampleRowBytes(reader, replica))
    const paged = outdated.slice(0, PAGED_PARTITIONS_MAX)
    const budget = { bytesLeft: PAGE_BYTES_MAX }
    const pageBytes = yield* runTasks(paged, (replica) => readPageBytes(reader, replica, budget))
    const estimate = (replica: Replica) => reader.estimateBytes(replica, ALL_ROWS)
    const storedBytes = yield* runTasks(outdated, estimate, ESTIMATES_MAX)
    const typical = medianOf(rowBytes)
    for (const [i, replica] of outdated.entries()) {
      const { keyCount: keys, applied } = replica.state
      const readBytes = Math.round(keys * (rowBytes[i] ?? typical)) + (pageBytes[i] ?? 0)
      const bytes = keys === 0 ? 0 : Math.max(storedBytes[i] ?? 0, readBytes)
      this.#sizes.set(replica, { at: now, applied: applied.index, keys, bytes })
    }
    return replicas.map((one) => [one.group, one.state.keyCount, this.#sizes.get(one)?.bytes ?? 0])
  }

  #isOutdated(replica: Replica, now: number): boolean {
    const { keyCount, applied } = replica.state
    const size = this.#sizes.get(replica)
    if (size === undefined) return keyCount > 0
    if (Math.abs(keyCount - size.keys) > CHANGE_SHARE * size.keys) return true
    return applied.index !== size.applied && now - size.at >= REFRESH_MS
  }
}

/** Estimates the average size of a row. */
function* sampleRowBytes(reader: StoreReader, replica: Replica): Coroutine<number> {
  const [gte, lt] = dataSpan({ start: new Uint8Array(0), end: undefined })
  const options = { range: { gte, lt }, limit: SAMPLE_ROWS, isOnlyPage: true }
  const page = yield* reader.read(replica, options)
  const keys = Math.max(1, replica.state.keyCount)
  return extrapolate(page, keys) / keys
}

/** Adds up the sizes of the replica's pages, until the budget of all replicas is used up. */
function* readPageBytes(
  reader: StoreReader,
  replica: Replica,
  budget: { bytesLeft: number }
): Coroutine<number> {
  let total = 0
  for (let gte: Uint8Array | undefined = ALL_PAGES_SPAN.gte; gte && budget.bytesLeft > 0;) {
    const range = { ...ALL_PAGES_SPAN, gte }
    const page: RangePage = yield* reader.read(replica, { range, limit: PAGES_PER_READ })
    const bytes = sumOf(page.entries, ([key, value]) => key.length + value.length)
    budget.bytesLeft -= bytes
    total += bytes
    gte = page.next
  }
  return total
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
