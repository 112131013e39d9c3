import { type Random, seededRandom } from '../../src/base/platform/random.ts'
import { keyAt, POSITIONS, positionOf, zipfian } from './keys.ts'
import { type ValueKind, valueSource } from './values.ts'
import type { Distribution, Mix, Operation } from './workloads.ts'

/** A client of a store. Writes are synced by a majority, and reads are linearizable. */
export interface Store {
  get(key: string): Promise<Uint8Array | undefined>
  put(key: string, value: Uint8Array): Promise<unknown>
  /** The number of records that it has fetched. The store may ignore `end`. */
  scan(start: string, limit: number, end: string): Promise<number>
}

export interface DataSet {
  readonly records: number
  readonly valueBytes: number
  readonly values: ValueKind
}

const SCAN_RECORDS_MAX = 100
const PRIME_STRIDE = 2_654_435_761

/** YCSB's operations on one store. Each rejects if its result is missing or has the wrong size. */
export class Operations {
  /** The number of successful puts. */
  writes = 0
  readonly #store: Store
  readonly #data: DataSet
  readonly #random: Random = seededRandom('ycsb')
  readonly #nextValue: () => Buffer
  readonly #rankOf: (uniform: number) => number
  /** The numbers of the records whose inserts are in flight or have failed, in ascending order. */
  readonly #inserting = new Set<number>()
  #nextNumber = 0
  #lastUpdated = 0

  constructor(store: Store, data: DataSet) {
    this.#store = store
    this.#data = data
    this.#nextValue = valueSource(data.values, data.valueBytes, this.#random.fork('values'))
    this.#rankOf = zipfian(data.records)
  }

  /** Returns a function that performs one operation of the mix. */
  mixed(mix: Mix, keys: Distribution): () => Promise<void> {
    const byPercent = Object.entries(mix).flatMap(([operation, percent]) =>
      Array.from({ length: percent }, () => operation as Operation)
    )
    const calls: Record<Operation, () => Promise<void>> = {
      read: () => this.read(this.#choose(keys)),
      update: () => this.#write(this.#choose(keys)),
      updateNext: () => this.#updateNext(),
      readAndUpdate: () => this.#readAndUpdate(this.#choose(keys)),
      insert: () => this.#insert(),
      readLatest: () => this.#readLatest(),
      scan: () => this.#scan(this.#choose(keys))
    }
    return () => calls[byPercent[this.#random.below(byPercent.length)] as Operation]()
  }

  async read(number: number): Promise<void> {
    const key = keyAt(positionOf(number))
    const value = await this.#store.get(key)
    if (value === undefined) throw new Error(`${key} is missing`)
    if (value.length !== this.#data.valueBytes) throw new Error(`${key} has ${value.length} bytes`)
  }

  /** Call this between measurements, so that a failed insert does not fail later reads as well. */
  async repeatFailedInserts(): Promise<void> {
    for (const number of this.#inserting) await this.#write(number)
    this.#inserting.clear()
  }

  async #write(number: number): Promise<void> {
    await this.#store.put(keyAt(positionOf(number)), this.#nextValue())
    this.writes++
  }

  /** Visits every record once before any again, in an order unrelated to that of the load. */
  #updateNext(): Promise<void> {
    this.#lastUpdated = (this.#lastUpdated + PRIME_STRIDE) % this.#data.records
    return this.#write(this.#lastUpdated)
  }

  async #readAndUpdate(number: number): Promise<void> {
    await this.read(number)
    await this.#write(number)
  }

  async #insert(): Promise<void> {
    const number = this.#nextNumber++
    this.#inserting.add(number)
    await this.#write(number)
    this.#inserting.delete(number)
  }

  #readLatest(): Promise<void> {
    const [firstUnwritten = this.#nextNumber] = this.#inserting
    return this.read(Math.max(0, firstUnwritten - 1 - this.#rank()))
  }

  /**
   * etcd counts all keys of a range, whatever the limit. The scan therefore gets an end, at a
   * distance where the chance of finding fewer than `limit` records is negligible.
   */
  async #scan(number: number): Promise<void> {
    const limit = 1 + this.#random.below(SCAN_RECORDS_MAX)
    const start = positionOf(number)
    const end = start + Math.ceil(((2 * limit + 30) * POSITIONS) / this.#nextNumber)
    const found = await this.#store.scan(keyAt(start), limit, keyAt(end))
    const expectedMin = end < POSITIONS ? limit : 1
    if (found < expectedMin || found > limit)
      throw new Error(`a scan from ${keyAt(start)} returned ${found} of ${limit} records`)
  }

  /** Ranks are hashed, so that the popular records are not the oldest ones. */
  #choose(keys: Distribution): number {
    const { records } = this.#data
    return keys === 'uniform' ? this.#random.below(records) : positionOf(this.#rank() + 1) % records
  }

  #rank(): number {
    return this.#rankOf(this.#random.below(2 ** 32) / 2 ** 32)
  }
}
