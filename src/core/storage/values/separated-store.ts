import type { Disk, DiskFault, DiskSpace } from '../../../base/platform/disk.ts'
import { Semaphore, type Slot } from '../../../base/platform/semaphore.ts'
import type {
  KeyRange,
  StateStore,
  StateView,
  StateWrite
} from '../../../base/platform/state-store.ts'
import { startsWith } from '../../../base/protocol/bytes.ts'
import { VALUE_FILES_SINCE } from '../../../base/protocol/formats.ts'
import type { DiskLevel } from '../../../base/protocol/limits.ts'
import { StateDamaged } from '../../state/damage.ts'
import { hasValidHash } from '../../state/record-hash.ts'
import { isBlockKey } from '../../state/row-keys.ts'
import { keyText } from '../cache/record-cache.ts'
import {
  currentGeneration,
  PREFIX_BYTES,
  statePrefix,
  subKeyOf,
  VERSION_KEY,
  valueIndexKey
} from '../store-keys.ts'
import { Collector } from './collector.ts'
import { LiveBytes } from './live-bytes.ts'
import { OffloadedRow, type RowWrite, type UnflushedRow } from './offloaded-row.ts'
import {
  decodeReference,
  encodeReference,
  headOf,
  isReference,
  REFERENCE_BYTES,
  type Reference
} from './reference.ts'
import { attempt, correctedValue, readValue, ValueFiles } from './value-files.ts'
import { ValueView } from './value-views.ts'

type Done = (fault: DiskFault | undefined) => void

export interface ValueLimits {
  /** A value of this size or more is stored in a value file. */
  readonly largeValueBytes: number
  /** A value file ends with the value that takes it to this size. */
  readonly valueFileBytes: number
}

export const VALUE_LIMITS: ValueLimits = {
  largeValueBytes: 16 * 1024,
  valueFileBytes: 64 * 1024 * 1024
}

interface SeparatedStoreOptions {
  /** Holds the value files. Other files on it are ignored. */
  readonly disk: Disk
  readonly limits: ValueLimits
  /** Called when background work fails, and with StateDamaged for a value that is not intact. */
  readonly onFault: (fault: DiskFault) => void
  /** Called for each durable batch of the underlying store. */
  readonly onRowsWritten?: (batch: readonly StateWrite[]) => void
}

/** The last write of a batch to a key whose old or new value may be large. */
interface LargeWrite extends RowWrite {
  readonly replaced: Reference | undefined
}

export interface SalvagedValue {
  readonly value: Uint8Array
  /**
   * Of an `unreadable` value, only the head is left. An `unlisted` value is whole, but must be
   * stored again: its file has a flipped bit, or the index of the file has lost it.
   */
  readonly condition: 'whole' | 'unreadable' | 'unlisted'
}

const NO_BYTES = new Uint8Array(0)

/**
 * Keeps large values out of the compactions of `rows`, as in WiscKey (Lu et al., FAST 2016). A
 * value is appended to a value file, and once that is durable, one batch stores a reference in its
 * place and lists its key in the file's index. A crash in between leaves only garbage.
 *
 * Blocks of the history count as large at any size. They are deleted in the order in which they
 * were written, so their files become empty without any copying.
 *
 * So do offloaded rows, which are read one by one. A batch would have them all in memory.
 *
 * The store's own records, whose keys begin with a zero byte, always stay in `rows`.
 */
export class SeparatedStore implements StateStore {
  readonly #rows: StateStore
  readonly #options: SeparatedStoreOptions
  readonly #files: ValueFiles
  readonly #live = new LiveBytes()
  readonly #views = new Set<ValueView>()
  readonly #collector: Collector
  /** Taken by the caller's writes and by the collector's steps. */
  readonly #writer = new Semaphore(1)
  /** Whether the durable cluster version allows value files. */
  #isEnabled = false
  #isClosed = false
  #fault: DiskFault | undefined

  /** Throws DiskFault. */
  constructor(rows: StateStore, options: SeparatedStoreOptions) {
    const { disk, limits, onFault } = options
    this.#rows = rows
    this.#options = options
    this.#files = new ValueFiles(disk, limits.valueFileBytes)
    this.#collector = new Collector({
      rows,
      disk,
      files: this.#files,
      live: this.#live,
      views: this.#views,
      garbageBytesMin: limits.valueFileBytes / 8,
      exclusively: (work, done) => this.#exclusively(work, done),
      write: (batch, done) => this.#write(batch, done, true),
      onDamage: (key, damage) => this.#report(key, damage),
      onFault
    })
  }

  /** The size of all value files. */
  get fileBytes(): number {
    let bytes = 0
    for (const size of this.#files.sizes.values()) bytes += size
    return bytes
  }

  get garbageBytes(): number {
    return this.#collector.garbageBytes
  }

  /** The bytes that `range`, which consists of whole groups, has in value files. */
  separatedBytes(range: KeyRange): number {
    return this.#live.within(range)
  }

  /** Drives the collection of garbage; call a few times a second. */
  tick(now: number, level: DiskLevel): void {
    if (!this.#isClosed) this.#collector.tick(now, level)
  }

  /** Collects all garbage that the value files have now. */
  purge(): void {
    this.#collector.purge()
  }

  get isPurging(): boolean {
    return this.#collector.isPurging
  }

  get(key: Uint8Array): Uint8Array | undefined {
    const row = this.#rows.get(key)
    if (row === undefined || !isReference(row)) return row
    try {
      return readValue(this.#options.disk, key, row)
    } catch (error) {
      if (error instanceof StateDamaged) this.#options.onFault(error)
      throw error
    }
  }

  /** Like `get`, but returns what is left of a damaged value, and does not report it. */
  salvage(key: Uint8Array): SalvagedValue | undefined {
    const row = this.#rows.get(key)
    if (row === undefined || !isReference(row)) return row && { value: row, condition: 'whole' }
    const reference = decodeReference(key, row)
    const isListed = reference && this.#rows.get(valueIndexKey(reference.file, key))
    try {
      const value = readValue(this.#options.disk, key, row)
      return { value, condition: isListed ? 'whole' : 'unlisted' }
    } catch (error) {
      if (!(error instanceof StateDamaged)) throw error
      const value = correctedValue(this.#options.disk, key, row)
      // Only the hash of a row can confirm the correction of so many bytes.
      return value && hasValidHash(subKeyOf(key), value)
        ? { value, condition: 'unlisted' }
        : { value: headOf(row), condition: 'unreadable' }
    }
  }

  view(range?: KeyRange): StateView {
    const view: ValueView = new ValueView(this.#rows.view(range), {
      disk: this.#options.disk,
      lastFile: this.#files.last,
      onEnd: () => this.#views.delete(view)
    })
    this.#views.add(view)
    return view
  }

  write(batch: readonly RowWrite[], done: Done): void {
    this.#exclusively((end) => this.#write(batch, end, false), done)
  }

  /** Compacts only the rows. Values are collected by `tick`. */
  compact(first: Uint8Array, last: Uint8Array, done: Done): void {
    this.#rows.compact(first, last, done)
  }

  estimateBytes(
    range: KeyRange,
    done: (fault: DiskFault | undefined, bytes: number) => void
  ): void {
    this.#rows.estimateBytes(range, (rowFault, rowBytes) => {
      if (rowFault !== undefined) return done(rowFault, 0)
      this.#live.estimate(this.#rows, range, (fault, bytes) => done(fault, rowBytes + bytes))
    })
  }

  space(): DiskSpace {
    return this.#rows.space()
  }

  /** Starts no more work and drops the callbacks of writes, so that `rows` can be closed. */
  stop(): void {
    this.#isClosed = true
    this.#files.stop()
  }

  close(done: () => void): void {
    this.stop()
    this.#rows.close(done)
  }

  /** After a fault, all later work fails with it, because the failed batch may still appear. */
  #exclusively(work: (end: Done) => void, done: Done): void {
    const end: Done = (fault) => {
      if (this.#isClosed) return
      this.#fault ??= fault
      this.#writer.release(slot)
      done(fault)
      this.#writer.grantQueued()
    }
    const start = (): void => {
      if (this.#fault !== undefined) end(this.#fault)
      else if (!this.#isClosed) work(end)
    }
    const slot = this.#writer.acquire(start) as Slot
    if (slot.state === 'granted') start()
  }

  /** `isMove` means that each value comes from a value file, and belongs in one at any size. */
  #write(batch: readonly RowWrite[], done: Done, isMove: boolean): void {
    if (this.#isClosed) return
    const rows: StateWrite[] = []
    const large = new Map<string, LargeWrite>()
    if (!attempt(() => this.#split(batch, rows, large, isMove), done)) return
    const writes = [...large.values()]
    const separated = writes.filter((write) => this.#isSeparated(write, isMove))
    const values = separated.map(({ value }) => value as UnflushedRow)
    this.#files.append(values, (fault, references) => {
      if (fault !== undefined) return done(fault)
      const placed = new Map(separated.map((write, i) => [write, references[i] as Reference]))
      for (const [{ value }, at] of placed)
        if (value instanceof OffloadedRow) value.onCopied(this.#files.readerOf(at))
      for (const write of writes) addRows(rows, write, placed.get(write))
      this.#rows.write(rows, (failed) => {
        if (failed === undefined) {
          for (const write of writes) this.#count(write, placed.get(write), isMove)
          this.#options.onRowsWritten?.(rows)
        }
        done(failed)
      })
    })
  }

  /** Sorts the writes of `batch` into `rows`, which are stored as they are, and `large`. */
  #split(
    batch: readonly RowWrite[],
    rows: StateWrite[],
    large: Map<string, LargeWrite>,
    isMove: boolean
  ): void {
    this.#isEnabled ||= (this.#rows.get(VERSION_KEY)?.[0] ?? 0) >= VALUE_FILES_SINCE
    const hasFiles = this.#files.sizes.size > 0
    // With history, every batch has blocks. They must not make all other keys pay for a lookup.
    let hasLargeRows = false
    for (const write of batch) {
      const { key } = write
      const isBlock = isBlockKey(key, PREFIX_BYTES)
      const earlier = hasLargeRows || isBlock ? large.get(keyText(key)) : undefined
      if (earlier !== undefined) large.set(keyText(key), { ...write, replaced: earlier.replaced })
      else if (this.#isSeparated(write, isMove) || (hasFiles && this.#mayReplaceLarge(write))) {
        large.set(keyText(key), { ...write, replaced: this.#referenceAt(key) })
        hasLargeRows ||= !isBlock
      } else rows.push(write as StateWrite)
    }
  }

  #isSeparated({ key, value }: RowWrite, isMove: boolean): boolean {
    if (value === undefined || key[0] === 0) return false
    if (isMove || value instanceof OffloadedRow) return true
    const isLarge = value.length >= this.#options.limits.largeValueBytes
    return this.#isEnabled && (isLarge || isBlockKey(key, PREFIX_BYTES) || isReference(value))
  }

  /**
   * Looking up every key would slow small writes down, so this trusts `replacedBytes`. A reader of
   * `rows` reports the size of the reference. The collector finds the values that are missed.
   */
  #mayReplaceLarge({ key, value, replacedBytes }: RowWrite): boolean {
    if (key[0] === 0) return false
    if (!replacedBytes || isBlockKey(key, PREFIX_BYTES)) return value === undefined
    return (
      replacedBytes >= this.#options.limits.largeValueBytes || replacedBytes === REFERENCE_BYTES
    )
  }

  #referenceAt(key: Uint8Array): Reference | undefined {
    try {
      const row = this.#rows.get(key)
      return row && decodeReference(key, row)
    } catch (error) {
      // The store has reported the damage, and the write replaces the row.
      if (error instanceof StateDamaged) return undefined
      throw error
    }
  }

  #count({ key, value, replaced }: LargeWrite, at: Reference | undefined, isMove: boolean): void {
    if (replaced !== undefined) {
      this.#live.add(replaced.file, key, -replaced.length)
      if (!isMove) this.#collector.replacedBytes += replaced.length
    }
    if (at === undefined || value === undefined) return
    if (at.offset === 0) this.#live.reset(at.file)
    this.#live.add(at.file, key, value.length)
  }

  /** Damage in a copy of a state that is being deleted or received concerns no replica. */
  #report(key: Uint8Array, damage: StateDamaged): void {
    const { group } = damage
    const prefix = statePrefix(group, currentGeneration(this.#rows, group))
    if (startsWith(key, prefix)) this.#options.onFault(damage)
  }
}

/** Adds the writes that store `write`, whose value is `at` a position in a file or in its row. */
function addRows(rows: StateWrite[], write: LargeWrite, at: Reference | undefined): void {
  const { key, value, replaced } = write
  const replacedBytes = replaced === undefined ? write.replacedBytes : REFERENCE_BYTES
  if (replaced !== undefined)
    rows.push({ key: valueIndexKey(replaced.file, key), value: undefined })
  const bytes = value instanceof OffloadedRow ? value.head : value
  if (at === undefined || bytes === undefined) rows.push({ key, value: bytes, replacedBytes })
  else {
    rows.push({ key, value: encodeReference(key, bytes, at), replacedBytes })
    rows.push({ key: valueIndexKey(at.file, key), value: NO_BYTES })
  }
}
