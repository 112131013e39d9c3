import type { Random } from '../../../src/base/platform/random.ts'
import type { Range } from '../../../src/client/api/key-api.ts'
import { ABSENT, Anomaly, type States } from '../model.ts'
import type { Workload, WorkloadContext, Writer } from './workload.ts'

export interface KeyShape {
  readonly prefix: string
  readonly writers: number
  readonly isBulk: boolean
  readonly valueBytes: readonly [min: number, max: number]
  readonly keysPerRound: number
  /** How many of its last deleted keys a writer reads again after each version that it writes. */
  readonly deletedKeysRead: number
  /** The part of the stored bytes. */
  readonly share: number
}

export const SMALL_KEYS: KeyShape = {
  prefix: 'small/',
  writers: 2,
  isBulk: false,
  valueBytes: [16, 2_000],
  keysPerRound: 32,
  deletedKeysRead: 16,
  share: 0.15
}

/** The largest values that stay in LevelDB, and so make it compact. */
export const MEDIUM_KEYS: KeyShape = {
  prefix: 'medium/',
  writers: 2,
  isBulk: true,
  valueBytes: [12_000, 16_000],
  keysPerRound: 48,
  deletedKeysRead: 64,
  share: 0.3
}

export const LARGE_KEYS: KeyShape = {
  prefix: 'large/',
  writers: 2,
  isBulk: true,
  valueBytes: [50_000, 700_000],
  keysPerRound: 3,
  deletedKeysRead: 64,
  share: 0.3
}

/** With several versions of a key in LevelDB, a compaction has the most to get wrong. */
const VERSIONS_PER_ROUND = 3
/** One in this many keys is not deleted at the end of a round. */
const KEPT_ONE_IN = 4
/** Most keys must rest for a while, because a new version hides what became of the older ones. */
const KEYS_MIN = 500

/** Plain keys, written one by one or in transactions over all partitions. */
export class KeyWorkload implements Workload {
  readonly name: string
  readonly writers: number
  readonly isBulk: boolean
  readonly #context: WorkloadContext
  readonly #shape: KeyShape
  readonly #keyCount: number
  readonly #deleted = new Map<Writer, readonly string[]>()

  constructor(context: WorkloadContext, shape: KeyShape) {
    const { prefix, writers, isBulk, share, valueBytes } = shape
    this.name = prefix
    this.writers = writers
    this.isBulk = isBulk
    this.#context = context
    this.#shape = shape
    const liveKeys = (share * context.liveBytes * 2) / (valueBytes[0] + valueBytes[1])
    this.#keyCount = Math.max(KEPT_ONE_IN * liveKeys, KEYS_MIN)
  }

  async round(writer: Writer): Promise<void> {
    const { keysPerRound, deletedKeysRead } = this.#shape
    const keys = writer.drawItems(keysPerRound, this.#keyCount).map((item) => this.#keyOf(item))
    const earlier = (this.#deleted.get(writer) ?? []).filter((key) => !keys.includes(key))
    await this.#checkKeys(keys)
    for (let i = 0; i < VERSIONS_PER_ROUND; i++) {
      await Promise.all([this.#put(writer, keys), this.#checkKeys(earlier)])
    }
    const deleted = keys.filter(() => writer.random.below(KEPT_ONE_IN) > 0)
    await Promise.all(deleted.map((key) => this.#delete(key)))
    this.#deleted.set(writer, [...earlier, ...deleted].slice(-deletedKeysRead))
  }

  readAll(): Promise<States> {
    return this.#scan({ prefix: this.#shape.prefix }, false)
  }

  /** Scans a random range in a random direction, while the writers continue. */
  async checkScan(random: Random): Promise<void> {
    const { model } = this.#context
    const first = random.below(Math.ceil(this.#keyCount))
    const start = this.#keyOf(first)
    const end = this.#keyOf(first + 1 + random.below(Math.ceil(this.#keyCount / 8)))
    const from = model.now()
    const seen = await this.#scan({ start, end }, random.below(2) === 0)
    model.checkRead(
      `a scan from ${start} to ${end}`,
      seen,
      from,
      (key) => key >= start && key < end
    )
  }

  /**
   * A scan cannot replace this. LevelDB's iterators merge all levels, but its lookups stop at the
   * first level that has the key, and may be wrong only until the next compaction.
   */
  async #checkKeys(keys: readonly string[]): Promise<void> {
    const { kv, model, content } = this.#context
    const values = await kv.getMany(keys)
    for (const [i, key] of keys.entries()) {
      model.checkItem('getMany', key, content.stateOf(key, values[i]))
    }
  }

  async #scan(range: Range, reverse: boolean): Promise<States> {
    const { kv, content } = this.#context
    const seen = new Map<string, string>()
    let previous: string | undefined
    for await (const { key, value } of kv.scan({ ...range, reverse })) {
      if (previous !== undefined && !(reverse ? key < previous : key > previous)) {
        throw new Anomaly(`a scan returned ${key} after ${previous}`)
      }
      seen.set(key, content.stateOf(key, value))
      previous = key
    }
    return seen
  }

  async #put(writer: Writer, keys: readonly string[]): Promise<void> {
    const { kv, model } = this.#context
    const version = writer.nextVersion()
    const { valueBytes } = this.#shape
    const puts = keys.map((put) => ({ put, value: writer.value(put, version, valueBytes) }))
    const changes = (...names: string[]) => new Map(names.map((name) => [name, String(version)]))
    if (writer.random.below(3) === 0) {
      await model.write(changes(...keys), () => kv.batch(puts))
      return
    }
    await Promise.all(
      puts.map(({ put, value }) => model.write(changes(put), () => kv.put(put, value)))
    )
  }

  async #delete(key: string): Promise<void> {
    const { kv, model } = this.#context
    const { existed } = await model.write(new Map([[key, ABSENT]]), () => kv.delete(key))
    if (!existed) throw new Anomaly(`${key} did not exist when it was deleted`)
  }

  #keyOf(item: number): string {
    return this.#shape.prefix + String(item).padStart(8, '0')
  }
}
