import { assert } from '../../base/platform/assert.ts'
import { firstIndex, indexOfFirst } from '../../base/platform/binary-search.ts'
import { DiskFault, type DiskSpace, type Done } from '../../base/platform/disk.ts'
import type { Random } from '../../base/platform/random.ts'
import {
  isLastPage,
  type KeyRange,
  PAGE_BYTES,
  type StateStore,
  type StateView,
  type StateWrite,
  type StoreSpace,
  type StoreVerification
} from '../../base/platform/state-store.ts'
import { flipBit } from '../../core/storage/disk/flipped-bit.ts'
import { DamagedBlocks } from './damaged-blocks.ts'
import { outOfSpace } from './disk.ts'
import { batchBytes, survivingBatches, type WalDamage, walBytes } from './leveldb-wal.ts'
import { PageCache } from './page-cache.ts'
import type { Process, Simulator } from './simulator.ts'

interface SimulatedStoreOptions {
  /** Minimum and maximum duration of a write or a page read. Default: 0.1 and 2. */
  readonly delayMs?: readonly [number, number]
  /** Size at which the write-ahead log is rotated. Default: 4 KiB. */
  readonly walBytesMax?: number
  /** Block size of the write-ahead log. Default: 1 KiB. */
  readonly blockBytes?: number
  /** The size of the files that share the store's capacity. Default: 0. */
  readonly otherBytes?: () => number
  /** Default: one of its own. */
  readonly pageCache?: PageCache
}

type Entry = readonly [key: Uint8Array, value: Uint8Array]

/** The store's data. Views share this object, so the first write after a `view` call copies it. */
interface Content {
  readonly values: Map<string, Uint8Array>
  order: string[] | undefined
}

/** A batch in a write-ahead log, with the values that it replaced. */
interface WalBatch {
  readonly writes: readonly StateWrite[]
  readonly before: readonly (Uint8Array | undefined)[]
  readonly bytes: number
}

/** A bit flip in a value or a key, an unreadable block, or a store that does not open. */
const TABLE_DAMAGE = ['value', 'key', 'unreadable', 'unopenable'] as const
type TableDamage = (typeof TABLE_DAMAGE)[number]

export type StoreImage = ReadonlyMap<string, Uint8Array>

/** The time needed to convert a full write-ahead log into a table file, and to compact that. */
const TABLE_MS = 20

/**
 * The state store of a simulated node. The store survives restarts: `attach` binds it to a process
 * and `crash` unbinds it. Writes are atomic, and completed writes survive a power loss.
 *
 * Damaged files behave as in LevelDB 1.20: batches silently vanish from a write-ahead log, and
 * table records change or become unreadable. The contract tests compare this with classic-level.
 */
export class SimulatedStore implements StateStore {
  /** Added to every asynchronous operation. */
  delayMs = 0
  /** Capacity. A write fails unless the whole batch fits beside the existing data. */
  bytesMax = Number.POSITIVE_INFINITY
  /** The space that each compaction takes. After one that lacks it, all writes fail. */
  compactionBytes = 0
  /** A disk on the same file system, whose free space also limits that of the store. */
  sharedDisk: { space(): DiskSpace } | undefined
  readonly pageCache: PageCache
  readonly blocks = new DamagedBlocks()
  readonly verification: StoreVerification = this.blocks
  readonly #sim: Simulator
  readonly #random: Random
  readonly #delayMs: readonly [number, number]
  #process: Process | undefined
  #isClosed = false
  #content: Content = { values: new Map(), order: [] }
  #version = 0
  #shared = false
  #writing: readonly StateWrite[] | undefined
  /**
   * The write-ahead logs, which hold the batches not yet in a table file. A second log exists while
   * a table file is being written.
   */
  #wals: WalBatch[][] = [[]]
  readonly #walBytesMax: number
  readonly #blockBytes: number
  readonly #otherBytes: () => number
  #unreadable = new Set<string>()
  #unopenable: string | undefined
  #failWrites = 0
  #compactingUntil = 0
  #hasRunOut = false
  #failed: Process | undefined

  constructor(sim: Simulator, name: string, options: SimulatedStoreOptions = {}) {
    this.#sim = sim
    this.#random = sim.random.fork(`store ${name}`)
    this.pageCache = options.pageCache ?? new PageCache(() => sim.now, this.#random)
    this.#delayMs = options.delayMs ?? [0.1, 2]
    this.#walBytesMax = options.walBytesMax ?? 4_096
    this.#blockBytes = options.blockBytes ?? 1_024
    this.#otherBytes = options.otherBytes ?? (() => 0)
  }

  /**
   * Opens the store and moves its write-ahead logs into table files. Throws a DiskFault if the
   * store is too damaged to open.
   */
  attach(process: Process): void {
    if (this.#unopenable !== undefined) throw new DiskFault(this.#unopenable, { isDamage: true })
    this.#process = process
    this.#isClosed = this.#hasRunOut = false
    this.#wals = [[]]
    this.blocks.reset()
  }

  /** Makes the next write fail. The batch may still appear after a crash. */
  failNextWrite(): void {
    this.#failWrites++
  }

  clearFailures(): void {
    this.#failWrites = 0
  }

  /** The last process that saw a write fail. That process must exit. */
  get failedProcess(): Process | undefined {
    return this.#failed
  }

  /** Rises whenever the data changes. */
  get version(): number {
    return this.#version
  }

  /** Returns the entries in `range` synchronously, for use by checks. */
  all(range: KeyRange): readonly Entry[] {
    return page(this.#content, range, Number.POSITIVE_INFINITY, Number.POSITIVE_INFINITY)
  }

  crash(random: Random): void {
    this.#process = undefined
    if (this.#writing !== undefined && random.below(2) === 0) {
      this.#wals.at(-1)?.push(this.#applyBatch(this.#writing))
    }
    this.#writing = undefined
  }

  /** The sizes of the write-ahead logs in bytes, oldest first. */
  get logSizes(): readonly number[] {
    return this.#wals.map((log) => walBytes(sizesOf(log), this.#blockBytes))
  }

  /**
   * Drops the batches that `damage` would destroy in one write-ahead log. No process may be
   * attached.
   */
  damageLog(log: number, damage: WalDamage): void {
    assert(this.#process === undefined, 'cannot damage the write-ahead log of an open store')
    const logs = this.#wals
    const kept = logs.map((batches, i) => {
      if (i !== log) return batches
      const found = survivingBatches(sizesOf(batches), damage, this.#blockBytes)
      return found.map((at) => batches[at] as WalBatch)
    })
    this.#replaceLogs(kept)
  }

  /**
   * Drops a batch of the write-ahead logs and all later ones, so that the store still
   * `isAcceptable`; often as many as possible. Returns whether it did. No process may be attached.
   */
  rollBack(random: Random, isAcceptable: () => boolean): boolean {
    assert(this.#process === undefined, 'cannot roll back an open store')
    const batches = this.#wals.flat()
    const keep = (count: number): boolean => {
      this.#replaceLogs([batches.slice(0, count)])
      return isAcceptable()
    }
    const fewest = firstIndex(batches.length, keep)
    const choices = batches.length - fewest
    if (choices > 0 && keep(fewest + random.below(2) * random.below(choices))) return true
    this.#replaceLogs([batches])
    return false
  }

  #replaceLogs(kept: readonly (readonly WalBatch[])[]): void {
    for (const { writes, before } of this.#wals.flat().reverse()) {
      this.#apply(writes.map(({ key }, i) => ({ key, value: before[i] })).reverse())
    }
    this.#wals = kept.map((batches) => batches.map(({ writes }) => this.#applyBatch(writes)))
  }

  /** Hides the consecutive `keys`, as one wrong bit in their block does. */
  hideBlock(keys: readonly Uint8Array[]): void {
    this.#apply(keys.map((key) => ({ key, value: undefined })))
    this.blocks.add({ first: keys[0] as Uint8Array, last: keys.at(-1) as Uint8Array })
  }

  /** Damages a random table record that matches `filter`. Returns false if there is none. */
  damageTable(
    random: Random,
    kinds: readonly TableDamage[] = TABLE_DAMAGE,
    filter: (key: Uint8Array) => boolean = () => true
  ): boolean {
    const logged = new Set(this.#wals.flat().flatMap(({ writes }) => writes.map(keyTextOf)))
    const inTables = [...this.#content.values.keys()].filter((text) => !logged.has(text))
    const texts = inTables.filter((text) => filter(bytesOf(text)))
    const text = texts[random.below(Math.max(1, texts.length))]
    if (text === undefined) return false
    const key = bytesOf(text)
    const value = (this.#content.values.get(text) as Uint8Array).slice()
    switch (kinds[random.below(kinds.length)]) {
      case 'unopenable':
        this.#unopenable = 'the state store cannot be opened: simulated damage'
        break
      case 'unreadable':
        this.#unreadable.add(text)
        break
      case 'value':
        if (value.length > 0) flip(value, random)
        this.#apply([{ key, value }])
        break
      case 'key': {
        this.#apply([{ key, value: undefined }])
        const other = key.slice()
        flip(other, random)
        this.#apply([{ key: other, value }])
      }
    }
    return true
  }

  /** Changes records as damage does: at once, and without the knowledge of the owner. */
  alter(writes: readonly StateWrite[]): void {
    this.#apply(writes)
  }

  image(): StoreImage {
    return new Map(this.#content.values)
  }

  /** Replaces all data with `image`. No process may be attached. */
  restore(image: StoreImage): void {
    assert(this.#process === undefined, 'cannot restore an image into an open store')
    this.#version++
    this.#content = { values: new Map(image), order: undefined }
    this.#shared = false
    this.#wals = [[]]
    this.#unreadable = new Set()
    this.#unopenable = undefined
  }

  get(key: Uint8Array): Uint8Array | undefined {
    const text = textOf(key)
    if (this.pageCache.isRecording) this.pageCache.onRead(text)
    if (this.#unreadable.size > 0 && this.#unreadable.has(text)) throw unreadable()
    const fault = this.blocks.verifyRange(key, key)
    if (fault !== undefined) throw fault
    return this.#content.values.get(text)?.slice()
  }

  isCold(): boolean {
    return this.pageCache.isCold
  }

  prefetch(key: Uint8Array, done: (value: Uint8Array | undefined) => void): void {
    // A reader may go on with its list of keys until it learns that the store is closed.
    if (this.#isClosed) return
    const text = textOf(key)
    const value = this.#content.values.get(text)?.slice()
    this.#later(this.pageCache.drawReadMs(), 'prefetch row', () => {
      this.pageCache.onFetched(text)
      if (!this.#isClosed) done(value)
    })
  }

  view(): StateView {
    const content = this.#content
    this.#shared = true
    let released = false
    return {
      page: (range, limit, done) => {
        assert(!released, 'the view was already released')
        this.#later(this.#delay() + this.delayMs, 'read state', () => {
          const entries = page(content, range, limit)
          const bad =
            this.#unreadable.size > 0 && entries.some(([key]) => this.#unreadable.has(textOf(key)))
          if (this.#isClosed) return
          const fault = bad ? unreadable() : this.#verifyPage(range, limit, entries)
          done(fault, fault === undefined ? entries : [])
        })
      },
      release: () => {
        released = true
      }
    }
  }

  write(batch: readonly StateWrite[], done: Done): void {
    assert(this.#writing === undefined, 'a write is already in progress')
    const copy = batch.map(({ key, value }) => ({
      key: new Uint8Array(key),
      value: value === undefined ? undefined : new Uint8Array(value)
    }))
    this.#writing = copy
    this.#later(this.#delay() + this.delayMs, 'write state', () => {
      const isFull = this.#hasRunOut || this.space().freeBytes < batchBytes(copy)
      if (this.#failWrites > 0 || isFull) {
        this.#failWrites = Math.max(0, this.#failWrites - 1)
        this.#failed = this.#process
        const action = 'write to the state store'
        const fault = isFull
          ? outOfSpace(action)
          : new DiskFault(`cannot ${action}: simulated fault`)
        if (!this.#isClosed) done(fault)
        return
      }
      this.#writing = undefined
      this.#log(copy)
      if (!this.#isClosed) done(undefined)
    })
  }

  /** Only empties the write-ahead logs, because deleted keys use no space in this store. */
  compact(_first: Uint8Array, _last: Uint8Array, done: Done): void {
    const earlier = new Set(this.#wals.flat())
    this.#later(this.#delay() + this.delayMs, 'compact state', () => {
      this.#wals = this.#wals.map((log) => log.filter((batch) => !earlier.has(batch)))
      if (!this.#isClosed) done(undefined)
    })
  }

  estimateBytes(
    range: KeyRange,
    done: (fault: DiskFault | undefined, bytes: number) => void
  ): void {
    const [gte, lt] = [textOf(range.gte), textOf(range.lt)]
    let bytes = 0
    for (const [key, value] of this.#content.values) {
      if (key >= gte && key < lt) bytes += key.length + value.length
    }
    this.#later(this.#delay(), 'estimate state', () => {
      if (!this.#isClosed) done(undefined, bytes)
    })
  }

  get usedBytes(): number {
    let bytes = this.#otherBytes()
    for (const [key, value] of this.#content.values) bytes += key.length + value.length
    return bytes
  }

  space(): StoreSpace {
    const { bytesMax, compactionBytes } = this
    const ownBytes = Number.isFinite(bytesMax) ? bytesMax - this.usedBytes : bytesMax
    const shared = this.sharedDisk?.space()
    const takenBytes = this.#sim.now < this.#compactingUntil ? compactionBytes : 0
    const freeBytes = Math.max(0, Math.min(ownBytes, shared?.freeBytes ?? ownBytes) - takenBytes)
    const totalBytes = Number.isFinite(bytesMax) ? bytesMax : (shared?.totalBytes ?? bytesMax)
    return { freeBytes, totalBytes, compactionBytes }
  }

  /** Like LevelDB, waits for pending operations. */
  close(done: () => void): void {
    const delayMs = this.#delayMs[1] + this.delayMs
    this.#later(delayMs, 'close state', done)
    this.#isClosed = true
  }

  #log(batch: readonly StateWrite[]): void {
    const [log, next] = this.#wals
    const full = walBytes(sizesOf(log ?? []), this.#blockBytes) >= this.#walBytesMax
    if (full && next === undefined) {
      this.#wals.push([])
      this.#hasRunOut = this.space().freeBytes < this.compactionBytes
      this.#compactingUntil = this.#sim.now + TABLE_MS
      // A write may end while the store closes, which then keeps both logs.
      if (!this.#isClosed) this.#later(TABLE_MS, 'write table', () => this.#wals.shift())
    }
    this.#wals.at(-1)?.push(this.#applyBatch(batch))
  }

  #applyBatch(writes: readonly StateWrite[]): WalBatch {
    const before: (Uint8Array | undefined)[] = []
    for (const write of writes) {
      before.push(this.#content.values.get(keyTextOf(write)))
      this.#apply([write])
    }
    return { writes, before, bytes: batchBytes(writes) }
  }

  #verifyPage(range: KeyRange, limit: number, entries: readonly Entry[]): DiskFault | undefined {
    const { gte, lt, reverse } = range
    const reached = isLastPage(entries, limit) ? undefined : entries.at(-1)?.[0]
    const [first, last] = reverse ? [reached ?? gte, lt] : [gte, reached ?? lt]
    return this.blocks.verifyRange(first, last)
  }

  #delay(): number {
    const [least, most] = this.#delayMs
    return least + ((most - least) * this.#random.below(1024)) / 1024
  }

  #later(delayMs: number, label: string, run: () => void): void {
    assert(this.#process !== undefined, 'the store is attached to no process')
    assert(!this.#isClosed, 'the store is closed')
    this.#sim.schedule(this.#process, delayMs, label, run)
  }

  #apply(batch: readonly StateWrite[]): void {
    this.#version++
    if (this.#shared) this.#content = { ...this.#content, values: new Map(this.#content.values) }
    this.#shared = false
    const { values } = this.#content
    for (const { key, value } of batch) {
      const text = textOf(key)
      if (value === undefined ? values.has(text) : !values.has(text))
        this.#content.order = undefined
      if (value === undefined) values.delete(text)
      else values.set(text, value)
    }
  }
}

function page(
  content: Content,
  { gte, lt, reverse = false }: KeyRange,
  limit: number,
  bytesMax = PAGE_BYTES
): readonly Entry[] {
  // Each code unit is one byte, so `sort` gives byte order.
  content.order ??= [...content.values.keys()].sort()
  const entries: Entry[] = []
  const [from, to] = [textOf(gte), textOf(lt)]
  const first = indexOfFirst(content.order, (text) => text >= from)
  const end = indexOfFirst(content.order, (text) => text >= to)
  let bytes = 0
  for (let n = 0; n < end - first; n++) {
    const text = content.order[reverse ? end - 1 - n : first + n] as string
    if (entries.length === limit || bytes >= bytesMax) break
    const value = content.values.get(text) as Uint8Array
    entries.push([bytesOf(text), value.slice()])
    bytes += text.length + value.length
  }
  return entries
}

const unreadable = (): DiskFault =>
  new DiskFault('cannot read the state store: simulated fault', { isDamage: true })
const sizesOf = (log: readonly WalBatch[]): number[] => log.map(({ bytes }) => bytes)
const keyTextOf = ({ key }: StateWrite): string => textOf(key)

const flip = (bytes: Uint8Array, random: Random): void =>
  flipBit(bytes, random.below(bytes.length * 8))

const textOf = (key: Uint8Array): string => Buffer.prototype.latin1Slice.call(key, 0, key.length)

const bytesOf = (text: string): Uint8Array => new Uint8Array(Buffer.from(text, 'latin1'))
