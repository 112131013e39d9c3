import { assert } from '../../base/platform/assert.ts'
import {
  type AppendFile,
  type Disk,
  DiskFault,
  type DiskSpace,
  type Done,
  PADDING_BYTE
} from '../../base/platform/disk.ts'
import type { Random } from '../../base/platform/random.ts'
import { sumOf } from '../../base/platform/sum.ts'
import { pick } from './draws.ts'
import { PageCache } from './page-cache.ts'
import { type Process, ProcessKilled, type Simulator } from './simulator.ts'

interface SimulatedDiskOptions {
  /** Minimum and maximum duration of a sync. Default: 0.1 and 2. */
  readonly syncMs?: readonly [number, number]
  /** Default: one of its own. */
  readonly pageCache?: PageCache
}

const NO_BYTES = new Uint8Array(0)

export type DiskImage = ReadonlyMap<string, Uint8Array>

interface SimulatedFile {
  bytes: Uint8Array
  length: number
  /** Length of the synced prefix. */
  durable: number
  /** Offset of the last append, which a power loss may tear. */
  lastAppend: number
  /** Ranges whose sync failed: readable from the cache but never written (fsyncgate). */
  holes: (readonly [from: number, to: number])[]
  unreadable?: (readonly [from: number, to: number])[]
  /** What `spoil` has overwritten, latest first. */
  spoiled?: (readonly [offset: number, bytes: Uint8Array])[]
}

const SECTOR_BYTES = 512
const PADDING_BYTES = 2 * SECTOR_BYTES

/** The possible effects of a power loss on the unsynced bytes of a file. */
export const POWER_LOSS_OUTCOMES = [
  'keep',
  'lose',
  'lose-suffix',
  'zero-sectors',
  'stale-sectors',
  'zero-range',
  'tear-last'
] as const
export type PowerLossOutcome = (typeof POWER_LOSS_OUTCOMES)[number]

/**
 * The disk of a simulated node: a page cache over durable bytes. The disk survives restarts:
 * `attach` binds it to a process, `kill` and `crash` unbind it.
 */
export class SimulatedDisk implements Disk {
  /** Added to every sync. A blocking sync pauses the process for this time. */
  syncDelayMs = 0
  /** Capacity. An append that exceeds it fails and writes nothing. */
  bytesMax = Number.POSITIVE_INFINITY
  /** The number of bytes by which `space` overstates the free space. */
  overreportedBytes = 0
  /** The files that `spoil` has damaged, including those that were deleted since. */
  readonly spoiledFiles = new Set<string>()
  /** Called before `spoil` damages a file. */
  onSpoil: ((name: string) => void) | undefined
  readonly #pageCache: PageCache
  readonly #sim: Simulator
  readonly #name: string
  readonly #random: Random
  readonly #syncMs: readonly [number, number]
  #files = new Map<string, SimulatedFile>()
  #durableFiles = new Map<string, SimulatedFile>()
  /** The open files that a kill leaves with zeros at their end. */
  readonly #padded = new Set<SimulatedFile>()
  #process: Process | undefined
  #directoryVersion = 0
  #durableVersion = 0
  /** The syncs that are waiting while the disk hangs; undefined if it does not hang. */
  #hungSyncs: (() => void)[] | undefined
  #failSyncs = 0
  #failAppends = 0
  #failed: Process | undefined
  #changesLeft = Number.POSITIVE_INFINITY
  #onKilled: () => void = () => {}

  constructor(sim: Simulator, name: string, options: SimulatedDiskOptions = {}) {
    this.#sim = sim
    this.#name = name
    this.#random = sim.random.fork(`disk ${name}`)
    this.#pageCache = options.pageCache ?? new PageCache(() => sim.now, this.#random)
    this.#syncMs = options.syncMs ?? [0.1, 2]
  }

  /** Binds the disk to `process`. Syncs that are pending when the process ends never complete. */
  attach(process: Process): void {
    this.#process = process
  }

  /** Delays all new syncs until `resumeSyncs`. A crash drops them. */
  hangSyncs(): void {
    this.#hungSyncs ??= []
  }

  get isSlow(): boolean {
    return this.#hungSyncs !== undefined || this.syncDelayMs > 0
  }

  resumeSyncs(): void {
    const syncs = this.#hungSyncs ?? []
    this.#hungSyncs = undefined
    for (const start of syncs) start()
  }

  failNextSync(): void {
    this.#failSyncs++
  }

  /** Makes the next append fail after a partial write. */
  failNextAppend(): void {
    this.#failAppends++
  }

  clearFailures(): void {
    this.#failSyncs = 0
    this.#failAppends = 0
  }

  /** The last process that saw an append or a file sync fail. That process must exit. */
  get failedProcess(): Process | undefined {
    return this.#failed
  }

  /** Interrupts the process after `count` more changes to the disk, then calls `onKilled`. */
  dieAfter(count: number, onKilled: () => void): void {
    this.#changesLeft = count
    this.#onKilled = onKilled
  }

  flipBit(name: string, bit: number): void {
    const file = this.#file(name)
    assert(bit >> 3 < file.length, `bit ${bit} is beyond the end of ${name}`)
    file.bytes[bit >> 3] = (file.bytes[bit >> 3] as number) ^ (1 << (bit & 7))
  }

  /** Overwrites durable bytes. The invariants still see what was written; see `asWritten`. */
  spoil(name: string, offset: number, bytes: Uint8Array): void {
    const file = this.#file(name)
    const end = offset + bytes.length
    assert(end <= file.length, `byte ${end} is beyond the end of ${name}`)
    this.onSpoil?.(name)
    file.spoiled = [[offset, file.bytes.slice(offset, end)], ...(file.spoiled ?? [])]
    file.bytes.set(bytes, offset)
    this.spoiledFiles.add(name)
  }

  /** Returns `content`, a prefix of the file, without the damage of `spoil` from `from` on. */
  asWritten(name: string, content: Uint8Array, from: number): Uint8Array {
    const spoiled = this.#durableFiles.get(name)?.spoiled ?? []
    if (spoiled.every(([offset, { length }]) => offset + length <= from)) return content
    const copy = content.slice()
    for (const [offset, bytes] of spoiled) {
      if (offset < copy.length) copy.set(bytes.subarray(0, copy.length - offset), offset)
    }
    return copy
  }

  /** Simulates bad sectors: reads that overlap [from, to) fail. */
  corrupt(name: string, from: number, to: number): void {
    const file = this.#file(name)
    file.unreadable = [...(file.unreadable ?? []), [from, to]]
  }

  /** Simulates another program truncating the file. */
  truncateAtRest(name: string, length: number): void {
    const file = this.#file(name)
    assert(length <= file.length, `cannot truncate ${name} beyond its end`)
    file.length = length
    file.durable = Math.min(file.durable, length)
  }

  /** Copies all files, including unsynced bytes, like a backup of a running machine. */
  image(): DiskImage {
    return new Map([...this.#files].map(([name, file]) => [name, contentOf(file)]))
  }

  /** Replaces all files with those in `image`. No process may be attached. */
  restore(image: DiskImage): void {
    assert(
      this.#process === undefined,
      `cannot restore the disk of ${this.#name} while it is in use`
    )
    this.#files = new Map([...image].map(([name, content]) => [name, durableFile(content)]))
    this.#durableFiles = new Map(this.#files)
  }

  /** Simulates a process kill: unsynced bytes stay in the page cache. */
  kill(): void {
    for (const file of this.#padded) {
      const room = Math.min(PADDING_BYTES - (file.length % PADDING_BYTES), this.#freeBytes())
      const end = file.length
      if (end > 0) resize(file, end + Math.floor(room))
      file.bytes.fill(PADDING_BYTE, end, file.length)
    }
    this.#padded.clear()
    this.#process = undefined
    this.#hungSyncs = undefined
    this.#changesLeft = Number.POSITIVE_INFINITY
  }

  /**
   * Simulates a power loss. Unsynced bytes go through `applyPowerLoss`; each unsynced creation,
   * rename or removal is kept or undone at random.
   */
  crash(random: Random): void {
    this.kill()
    const files = new Map(this.#durableFiles)
    for (const [name, file] of this.#files) {
      if (this.#durableFiles.get(name) !== file && random.below(2) === 0) files.set(name, file)
    }
    for (const name of this.#durableFiles.keys()) {
      if (!this.#files.has(name) && random.below(2) === 0) files.delete(name)
    }
    for (const file of files.values()) applyPowerLoss(file, random)
    this.#files = files
    this.#durableFiles = new Map(files)
  }

  /**
   * Returns the prefix of the file that survives any crash. The prefix ends before the first bytes
   * whose sync failed.
   */
  durable(name: string): Uint8Array {
    const file = this.#durableFiles.get(name)
    if (file === undefined) return NO_BYTES
    let end = file.durable
    for (const [from] of file.holes) end = Math.min(end, from)
    return file.bytes.subarray(0, end)
  }

  list(): string[] {
    return [...this.#files.keys()].sort()
  }

  size(name: string): number {
    return this.#files.get(name)?.length ?? -1
  }

  read(name: string, offset: number, length: number): Uint8Array {
    const file = this.#file(name)
    const end = Math.max(offset, Math.min(file.length, offset + length))
    if (file.unreadable?.some(([from, to]) => from < end && to > offset)) {
      throw new DiskFault(`cannot read ${name}: simulated fault`)
    }
    if (this.#pageCache.isRecording) this.#pageCache.onRead(name, offset)
    return file.bytes.slice(offset, end)
  }

  prefetch(name: string, offset: number, length: number, done: () => void): void {
    this.#sim.schedule(this.#attached(), this.#pageCache.drawReadMs(), 'prefetch value', () => {
      this.#pageCache.onFetched(name, offset, length)
      done()
    })
  }

  open(name: string, mode?: 'padded'): AppendFile {
    const process = this.#attached()
    const file = this.#files.get(name) ?? emptyFile()
    if (this.size(name) < 0) {
      this.#setEntry(name, file)
      this.#countChange()
    }
    if (mode === 'padded') this.#padded.add(file)
    let syncing = false
    return {
      append: (bytes) => {
        assert(process === this.#process, `a dead process writes to ${name}`)
        const freeBytes = this.#freeBytes()
        if (this.#failAppends === 0 && freeBytes < bytes.length)
          throw outOfSpace(`append to ${name}`)
        if (this.#failAppends > 0) {
          const written = Math.min(freeBytes, this.#random.below(bytes.length + 1))
          this.#failAppends--
          this.#failed = process
          appendTo(file, bytes.subarray(0, written))
          throw new DiskFault(`cannot append to ${name}: simulated fault`)
        }
        appendTo(file, bytes)
        this.#countChange()
      },
      sync: (done) => {
        assert(!syncing, `a sync of ${name} is already in progress`)
        syncing = true
        const length = file.length
        this.#sync(`sync ${name}`, done, (failed) => {
          syncing = false
          if (failed) {
            file.holes.push([file.durable, length])
            this.#failed = process
          }
          file.durable = Math.max(file.durable, length)
        })
      },
      close: () => {
        assert(!syncing, `${name} was closed during a sync`)
        this.#padded.delete(file)
      }
    }
  }

  truncate(name: string, size: number): void {
    const file = this.#file(name)
    assert(size <= file.length, `cannot truncate ${name} beyond its end`)
    file.length = size
    this.#syncNow(`truncate ${name}`)
    file.durable = size
    this.#countChange()
  }

  settle(name: string, from: number): void {
    const file = this.#file(name)
    this.#syncNow(`settle ${name}`)
    file.durable = file.length
    file.holes = file.holes.filter(([start]) => start < from)
    this.#directoryDurable(this.#files, this.#directoryVersion)
  }

  remove(name: string): void {
    this.#file(name)
    this.#setEntry(name, undefined)
    this.#countChange()
  }

  replace(name: string, bytes: Uint8Array, done?: Done): void {
    if (this.#freeBytes() < bytes.length) throw outOfSpace(`replace ${name}`)
    if (done !== undefined) return this.#replaceLater(name, bytes, done)
    this.#setEntry(name, durableFile(bytes))
    // The directory is not synced yet, so a crash here may undo the rename.
    this.#countChange()
    this.#syncNow(`replace ${name}`)
    // The directory sync also makes all earlier directory changes durable.
    this.#directoryDurable(this.#files, this.#directoryVersion)
    this.#countChange()
  }

  #replaceLater(name: string, bytes: Uint8Array, done: Done): void {
    const rename: Done = (fault) => {
      if (fault !== undefined) return done(fault)
      this.#setEntry(name, durableFile(bytes))
      this.#countChange()
      this.syncDirectory(done)
    }
    this.#sync(`replace ${name}`, rename, (failed) => {
      if (failed) this.#failed = this.#process
    })
  }

  space(): DiskSpace {
    return { freeBytes: this.#freeBytes() + this.overreportedBytes, totalBytes: this.bytesMax }
  }

  #freeBytes(): number {
    return Math.max(0, this.bytesMax - sumOf(this.#files.values(), (file) => file.length))
  }

  syncDirectory(done: Done): void {
    const files = new Map(this.#files)
    const version = this.#directoryVersion
    this.#sync('sync directory', done, (failed) => {
      if (!failed) this.#directoryDurable(files, version)
    })
  }

  #countChange(): void {
    if (--this.#changesLeft > 0) return
    this.#changesLeft = Number.POSITIVE_INFINITY
    throw new ProcessKilled(this.#onKilled)
  }

  #setEntry(name: string, file: SimulatedFile | undefined): void {
    this.#directoryVersion++
    if (file === undefined) this.#files.delete(name)
    else this.#files.set(name, file)
  }

  #directoryDurable(files: ReadonlyMap<string, SimulatedFile>, version: number): void {
    if (version < this.#durableVersion) return
    this.#durableVersion = version
    this.#durableFiles = new Map(files)
  }

  #attached(): Process {
    assert(this.#process !== undefined, `the disk of ${this.#name} is attached to no process`)
    return this.#process
  }

  #file(name: string): SimulatedFile {
    const file = this.#files.get(name)
    if (file === undefined) throw new DiskFault(`cannot find ${name}`)
    return file
  }

  #syncNow(label: string): void {
    const process = this.#attached()
    if (this.syncDelayMs > 0) process.pause(this.syncDelayMs)
    if (this.#failSyncs === 0) return
    this.#failSyncs--
    this.#failed = process
    throw new DiskFault(`cannot ${label}: simulated fault`)
  }

  #sync(label: string, done: Done, settle: (failed: boolean) => void): void {
    const process = this.#attached()
    const [least, most] = this.#syncMs
    const delay = least + ((most - least) * this.#random.below(1024)) / 1024 + this.syncDelayMs
    const start = (): void => {
      this.#sim.schedule(process, delay, label, () => {
        const failed = this.#failSyncs > 0
        if (failed) this.#failSyncs--
        settle(failed)
        done(failed ? new DiskFault(`cannot ${label}: simulated fault`) : undefined)
      })
    }
    if (this.#hungSyncs === undefined) start()
    else this.#hungSyncs.push(start)
  }
}

export const outOfSpace = (what: string): DiskFault =>
  new DiskFault(`cannot ${what}: no space left on device`, { condition: 'out-of-space' })

export function emptyFile(): SimulatedFile {
  return { bytes: new Uint8Array(1024), length: 0, durable: 0, lastAppend: 0, holes: [] }
}

export function durableFile(content: Uint8Array): SimulatedFile {
  const { length } = content
  return { bytes: content.slice(), length, durable: length, lastAppend: 0, holes: [] }
}

export function contentOf({ bytes, length }: SimulatedFile): Uint8Array {
  return bytes.slice(0, length)
}

export function appendTo(file: SimulatedFile, bytes: Uint8Array): void {
  file.lastAppend = file.length
  resize(file, file.length + bytes.length)
  file.bytes.set(bytes, file.lastAppend)
}

function resize(file: SimulatedFile, length: number): void {
  if (length > file.bytes.length) {
    const grown = new Uint8Array(Math.max(file.bytes.length * 2, length))
    grown.set(file.bytes.subarray(0, file.length))
    file.bytes = grown
  }
  if (length > file.length) file.bytes.fill(0, file.length, length)
  file.length = length
}

/**
 * Damages the unsynced bytes and marks the result as durable. Ranges whose sync failed are zeroed,
 * even if a later sync succeeded.
 */
export function applyPowerLoss(
  file: SimulatedFile,
  random: Random,
  outcome: PowerLossOutcome = pick(random, POWER_LOSS_OUTCOMES)
): void {
  if (file.length > file.durable) loseUnsynced(file, random, outcome)
  for (const [from, to] of file.holes) file.bytes.fill(0, from, Math.min(to, file.length))
  file.holes = []
  file.durable = file.length
}

function loseUnsynced(file: SimulatedFile, random: Random, outcome: PowerLossOutcome): void {
  const { durable, length } = file
  switch (outcome) {
    case 'keep':
      return
    case 'lose':
      file.length = durable
      return
    case 'lose-suffix':
      file.length = durable + random.below(length - durable + 1)
      return
    case 'zero-sectors':
      corruptSectors(file, random, (from, to) => file.bytes.fill(0, from, to))
      return
    case 'stale-sectors':
      corruptSectors(file, random, (from, to) => fillStale(file, random, from, to))
      return
    case 'zero-range': {
      // The file system persisted the new length before the data.
      file.bytes.fill(0, durable + random.below(length - durable), length)
      resize(file, length + random.below(2 * SECTOR_BYTES))
      return
    }
    case 'tear-last': {
      const last = Math.max(durable, file.lastAppend)
      fillStale(file, random, last + random.below(length - last), length)
      return
    }
  }
}

/** Corrupts a random subset of the unsynced sectors, since a disk writes them in any order. */
function corruptSectors(
  file: SimulatedFile,
  random: Random,
  corrupt: (from: number, to: number) => void
): void {
  for (let at = file.durable; at < file.length;) {
    const end = Math.min(file.length, at - (at % SECTOR_BYTES) + SECTOR_BYTES)
    if (random.below(2) === 0) corrupt(at, end)
    at = end
  }
}

/** Simulates reused blocks by filling the range with earlier bytes of the same file. */
function fillStale(file: SimulatedFile, random: Random, from: number, to: number): void {
  const start = random.below(Math.max(1, from))
  for (let at = from; at < to; at++) {
    file.bytes[at] = file.bytes[start + ((at - from) % Math.max(1, from - start))] as number
  }
}
