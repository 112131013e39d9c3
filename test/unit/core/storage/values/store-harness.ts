import type { DiskFault } from '../../../../../src/base/platform/disk.ts'
import {
  isLastPage,
  type KeyRange,
  type PageEntry,
  type StateView,
  type StateWrite
} from '../../../../../src/base/platform/state-store.ts'
import { utf8, utf8Text } from '../../../../../src/base/protocol/bytes.ts'
import type { DiskLevel } from '../../../../../src/base/protocol/limits.ts'
import {
  ALL_STATES,
  rangeAfter,
  stateKey,
  statePrefix,
  subKeyOf
} from '../../../../../src/core/storage/layout/store-keys.ts'
import {
  SeparatedStore,
  VALUE_LIMITS,
  type ValueLimits
} from '../../../../../src/core/storage/values/separated-store.ts'
import { SimulatedDisk } from '../../../../../src/testing/simulation/disk.ts'
import { type Process, Simulator } from '../../../../../src/testing/simulation/simulator.ts'
import { SimulatedStore } from '../../../../../src/testing/simulation/state-store.ts'

export const LIMITS: ValueLimits = { ...VALUE_LIMITS, largeValueBytes: 100, valueFileBytes: 4_000 }
const TICK_MS = 100

export const keyOf = (name: string, group = 1): Uint8Array =>
  stateKey(statePrefix(group, 0), utf8(`k${name}`))

export const nameOf = (key: Uint8Array): string => utf8Text(subKeyOf(key).subarray(1)) ?? ''

/** A value of `length` bytes that begins with `text`. */
export const filled = (text: string, length = 1_000): string => text.padEnd(length, `${text}.`)

/** A separated store on a simulated store and disk, which can lose power. */
export class SeparatedHarness {
  readonly sim: Simulator
  readonly rows: SimulatedStore
  readonly disk: SimulatedDisk
  readonly faults: DiskFault[] = []
  store: SeparatedStore
  level: DiskLevel = 'ok'
  readonly #limits: ValueLimits
  #process: Process
  #restarts = 0

  constructor(seed: string, { limits = LIMITS } = {}) {
    this.#limits = limits
    this.sim = new Simulator(seed)
    this.rows = new SimulatedStore(this.sim, 'rows')
    this.disk = new SimulatedDisk(this.sim, 'values', { pageCache: this.rows.pageCache })
    this.#process = this.sim.spawn('process 0')
    this.store = this.#open()
  }

  get diskBytes(): number {
    return this.disk.list().reduce((sum, name) => sum + this.disk.size(name), 0)
  }

  crash(isPowerLoss = true): void {
    this.#process.end()
    const random = this.sim.random.fork(`crash ${this.#restarts}`)
    this.rows.crash(random)
    if (isPowerLoss) this.disk.crash(random)
    else this.disk.kill()
    this.#process = this.sim.spawn(`process ${++this.#restarts}`)
    this.store = this.#open()
  }

  run(ms: number): void {
    this.sim.runUntil(this.sim.now + ms)
  }

  tick(): void {
    this.store.tick(this.sim.now, this.level)
  }

  /** Lets the collector work for `ms`. */
  collect(ms = 2_000): void {
    for (let left = ms; left > 0; left -= TICK_MS) {
      this.tick()
      this.run(TICK_MS)
    }
  }

  wait<T>(start: (done: (result: T) => void) => void): T {
    let result: [T] | undefined
    start((value) => {
      result = [value]
    })
    this.sim.runWhile(this.sim.now + 10_000, () => result !== undefined)
    if (result === undefined) throw new Error('the callback was not called')
    return result[0]
  }

  write(batch: readonly StateWrite[]): DiskFault | undefined {
    return this.wait((done) => this.store.write(batch, done))
  }

  /** Makes writes that tell the size of what they replace, as those of the cache do. */
  batchOf(changes: Record<string, string | undefined>, group = 1): StateWrite[] {
    return Object.entries(changes).map(([name, value]) => ({
      key: keyOf(name, group),
      value: value === undefined ? undefined : utf8(value),
      replacedBytes: this.get(name, group)?.length
    }))
  }

  set(changes: Record<string, string | undefined>, group = 1): DiskFault | undefined {
    return this.write(this.batchOf(changes, group))
  }

  get(name: string, group = 1): string | undefined {
    const value = this.store.get(keyOf(name, group))
    return value && utf8Text(value)
  }

  page(view: StateView, range: KeyRange, limit: number): readonly PageEntry[] {
    const [fault, entries] = this.wait<[DiskFault | undefined, readonly PageEntry[]]>((done) =>
      view.page(range, limit, (...result) => done(result))
    )
    if (fault !== undefined) throw fault
    return entries
  }

  /** Reads `view` to its end, and releases it. */
  content(view: StateView = this.store.view(ALL_STATES), limit = 7): Record<string, string> {
    const content: Record<string, string> = {}
    for (let rest = ALL_STATES; ;) {
      const entries = this.page(view, rest, limit)
      for (const [key, value] of entries) content[nameOf(key)] = utf8Text(value) ?? ''
      if (isLastPage(entries, limit)) break
      rest = rangeAfter(rest, (entries.at(-1) as PageEntry)[0])
    }
    view.release()
    return content
  }

  estimate(range: KeyRange): number {
    return this.wait((done) => this.store.estimateBytes(range, (_, bytes) => done(bytes)))
  }

  #open(): SeparatedStore {
    this.rows.attach(this.#process)
    this.disk.attach(this.#process)
    const onFault = (fault: DiskFault): void => void this.faults.push(fault)
    return new SeparatedStore(this.rows, { disk: this.disk, limits: this.#limits, onFault })
  }
}
