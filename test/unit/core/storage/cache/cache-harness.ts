import type { DiskFault } from '../../../../../src/base/platform/disk.ts'
import { utf8, utf8Text } from '../../../../../src/base/protocol/bytes.ts'
import type { StateEntry } from '../../../../../src/core/storage/cache/group-view.ts'
import {
  INDEX_PROGRESS_KEY,
  KEY_INDEX_PREFIX,
  prefixRange
} from '../../../../../src/core/storage/layout/store-keys.ts'
import { VALUE_LIMITS } from '../../../../../src/core/storage/values/separated-store.ts'
import {
  WriteBackCache,
  type WriteBackCacheOptions
} from '../../../../../src/core/storage/write-back-cache.ts'
import { SimulatedDisk } from '../../../../../src/testing/simulation/disk.ts'
import { type Process, Simulator } from '../../../../../src/testing/simulation/simulator.ts'
import { SimulatedStore } from '../../../../../src/testing/simulation/state-store.ts'

/** A write-back cache on a simulated store that can lose power. */
export class CacheHarness {
  readonly sim: Simulator
  readonly store: SimulatedStore
  readonly disk: SimulatedDisk
  readonly faults: DiskFault[] = []
  cache: WriteBackCache
  readonly #options: Partial<WriteBackCacheOptions>
  #process: Process
  #restarts = 0

  constructor(seed: string, options: Partial<WriteBackCacheOptions> = {}) {
    this.#options = options
    this.sim = new Simulator(seed)
    this.store = new SimulatedStore(this.sim, 'store')
    this.disk = new SimulatedDisk(this.sim, 'values', { pageCache: this.store.pageCache })
    this.#process = this.sim.spawn('process 0')
    this.store.attach(this.#process)
    this.cache = this.#open()
    // A new store first gets its version.
    this.run(100)
  }

  crash(options?: Partial<WriteBackCacheOptions>): void {
    this.#process.end()
    this.store.crash(this.sim.random.fork(`crash ${this.#restarts}`))
    this.disk.crash(this.sim.random.fork(`disk crash ${this.#restarts}`))
    this.#process = this.sim.spawn(`process ${++this.#restarts}`)
    this.store.attach(this.#process)
    this.cache = this.#open(options)
  }

  /** Stores what `write` sets as version 4 did: without the key index, and in LevelDB alone. */
  writeAsVersion4(write: () => void): void {
    const limits = this.#options.valueLimits ?? VALUE_LIMITS
    this.crash({ valueLimits: { ...limits, mediumValueBytes: limits.largeValueBytes } })
    write()
    this.flush()
    const keys = this.store.all(prefixRange(KEY_INDEX_PREFIX)).map(([key]) => key)
    this.store.alter([...keys, INDEX_PROGRESS_KEY].map((key) => ({ key, value: undefined })))
    this.crash()
  }

  run(ms: number): void {
    this.sim.runUntil(this.sim.now + ms)
  }

  /** Runs the simulator until `start` calls back, and returns the callback's argument. */
  wait<T>(start: (done: (result: T) => void) => void): T {
    let result: [T] | undefined
    start((value) => {
      result = [value]
    })
    this.sim.runWhile(this.sim.now + 10_000, () => result !== undefined)
    if (result === undefined) throw new Error('the callback was not called')
    return result[0]
  }

  flush(): DiskFault | undefined {
    return this.wait((done) => this.cache.flush(done))
  }

  set(group: number, key: string, value: string | undefined): void {
    this.cache.table(group).set(utf8(key), value === undefined ? undefined : utf8(value))
  }

  get(group: number, key: string): string | undefined {
    const value = this.cache.table(group).get(utf8(key))
    return value === undefined ? undefined : utf8Text(value)
  }

  /** The durable content of `group`, as text. */
  scan(group: number, prefix = ''): Record<string, string> {
    return this.wait((done) =>
      this.cache.scan(group, utf8(prefix), (fault, entries) => {
        if (fault !== undefined) throw fault
        done(asText(entries))
      })
    )
  }

  /** Every key of the store, in hex. */
  keys(): string[] {
    const view = this.store.view()
    const range = { gte: Uint8Array.of(), lt: Uint8Array.of(0xff) }
    return this.wait((done) =>
      view.page(range, 100_000, (_, entries) => done(entries.map(([key]) => hex(key))))
    )
  }

  #open(options?: Partial<WriteBackCacheOptions>): WriteBackCache {
    this.disk.attach(this.#process)
    return new WriteBackCache(this.store, {
      valueDisk: this.disk,
      ...this.#options,
      ...options,
      onFault: (fault) => this.faults.push(fault)
    })
  }
}

export function asText(entries: readonly StateEntry[]): Record<string, string> {
  return Object.fromEntries(
    entries.map(([key, value]) => [utf8Text(key) ?? '', utf8Text(value) ?? ''])
  )
}

export const asEntries = (content: Record<string, string>): StateEntry[] =>
  Object.entries(content).map(([key, value]) => [utf8(key), utf8(value)])

const hex = (bytes: Uint8Array): string =>
  [...bytes].map((byte) => byte.toString(16).padStart(2, '0')).join('')
