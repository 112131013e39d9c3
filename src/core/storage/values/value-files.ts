import { crc32 } from '../../../base/platform/crc32.ts'
import {
  type AppendFile,
  type Disk,
  DiskFault,
  type Done,
  isTemporaryFault,
  isUnwritable
} from '../../../base/platform/disk.ts'
import { transientSlab } from '../../../base/protocol/encoding/slab.ts'
import { StateDamaged } from '../../state/rows/damage.ts'
import { fetchAll } from '../disk/fetch-all.ts'
import { CRC_32, flipBit, locateFlippedBit } from '../disk/flipped-bit.ts'
import { StoreDamaged } from '../errors.ts'
import {
  decodeReference,
  type FileNumber,
  headOf,
  joinedValue,
  type Location,
  matchesChecksum,
  type Reference
} from '../layout/reference.ts'
import { groupOfStateKey, subKeyOf } from '../layout/store-keys.ts'
import { OffloadedRow, type UnflushedRow } from './offloaded-row.ts'

const NAME = /^value-(\d{10})\.data$/
/** Appends block the event loop, so a large batch waits for a sync after this many bytes. */
const BYTES_PER_SYNC_MAX = 4 * 1024 * 1024

/** Shorter values are joined, so that they share a system call. */
const JOINED_BYTES_MAX = 128 * 1024
const PREFETCHED_BYTES = 1024 * 1024
/** Leaves most threads to the reads of requests. */
const PREFETCHES_MAX = 4

export const isValueFile = (name: string): boolean => NAME.test(name)

/** Building a name, and hashing it to find the open file, would take a fifth of a short read. */
const names = new Map<FileNumber, string>()
const NAMES_MAX = 4_096

export function valueFileName(file: FileNumber): string {
  const known = names.get(file)
  if (known !== undefined) return known
  const name = `value-${String(file).padStart(10, '0')}.data`
  if (names.size === NAMES_MAX) names.clear()
  names.set(file, name)
  return name
}

/**
 * Append-only files that hold nothing but values. Each process begins a new file, so the bytes that
 * a crash has torn, or whose sync has failed, are never followed by bytes that are in use.
 */
export class ValueFiles {
  /** The size of each file, oldest first. */
  readonly sizes = new Map<FileNumber, number>()
  /** The highest number in use so far. */
  last: FileNumber = 0
  readonly #disk: Disk
  readonly #fileBytes: number
  /** Whether new values go to the file `last`. */
  #isLastOpen = false
  #isStopped = false
  #joined: Uint8Array | undefined

  /** Throws DiskFault. */
  constructor(disk: Disk, fileBytes: number) {
    this.#disk = disk
    this.#fileBytes = fileBytes
    for (const name of disk.list().filter(isValueFile)) {
      this.last = Number(NAME.exec(name)?.[1])
      this.sizes.set(this.last, disk.size(name))
    }
  }

  /** Whether more values may be appended to `file`. */
  isOpen(file: FileNumber): boolean {
    return this.#isLastOpen && file === this.last
  }

  seal(file: FileNumber): void {
    if (this.isOpen(file)) this.#isLastOpen = false
  }

  /** Makes an append in progress end without calling back. */
  stop(): void {
    this.#isStopped = true
  }

  /** Calls `done` once the values are durable, at once if there are none. Must not overlap. */
  append(
    values: readonly UnflushedRow[],
    done: (fault: DiskFault | undefined, references: readonly Reference[]) => void
  ): void {
    const references: Reference[] = []
    const proceed: Done = (fault) => {
      if (this.#isStopped) return
      if (fault !== undefined || references.length === values.length) done(fault, references)
      else attempt(() => this.#appendSome(values, references, proceed), proceed)
    }
    proceed(undefined)
  }

  /** Appends the next values to one file, and adds them to `references`. */
  #appendSome(values: readonly UnflushedRow[], references: Reference[], done: Done): void {
    // If the open file was deleted or shortened, further values would not be at their offsets.
    const isNew =
      !this.#isLastOpen || this.#disk.size(valueFileName(this.last)) !== this.sizes.get(this.last)
    if (isNew) this.last++
    const file = this.last
    const output = this.#disk.open(valueFileName(file))
    let offset = this.sizes.get(file) ?? 0
    const end = Math.min(this.#fileBytes, offset + BYTES_PER_SYNC_MAX)
    this.#joined ??= new Uint8Array(JOINED_BYTES_MAX)
    const joining = new JoinedAppends(output, this.#joined)
    try {
      while (references.length < values.length) {
        const value = values[references.length] as UnflushedRow
        const isOffloaded = value instanceof OffloadedRow
        // A damaged row keeps its checksum, and is then repaired like any other damaged value.
        joining.append(isOffloaded ? (value.read() ?? new Uint8Array(value.length)) : value)
        const checksum = isOffloaded ? value.checksum : crc32(value)
        references.push({ file, offset, length: value.length, checksum })
        offset += value.length
        if (offset >= end) break
      }
      joining.flush()
    } catch (error) {
      if (error instanceof DiskFault) output.close()
      throw error
    }
    this.sizes.set(file, offset)
    this.#isLastOpen = offset < this.#fileBytes
    output.sync((fault) => {
      const finish = (): void => {
        if (fault === undefined && isNew) this.#disk.syncDirectory(done)
        else done(fault)
      }
      if (attempt(() => output.close(), done)) finish()
    })
  }

  /** Brings a whole file into the page cache. */
  prefetch(file: FileNumber, done: () => void): void {
    const size = this.sizes.get(file) ?? 0
    const offsets = Array.from(
      { length: Math.ceil(size / PREFETCHED_BYTES) },
      (_, i) => i * PREFETCHED_BYTES
    )
    const fetch = (offset: number, end: () => void): void =>
      this.#disk.prefetch(
        valueFileName(file),
        offset,
        Math.min(PREFETCHED_BYTES, size - offset),
        end
      )
    fetchAll(offsets, fetch, done, PREFETCHES_MAX)
  }

  /** Returns a function that reads the value without checking it, and throws DiskFault. */
  readerOf(at: Reference, head: Uint8Array): () => Uint8Array {
    return () =>
      joinedValue(this.#disk.read(valueFileName(at.file), at.offset, at.length), at, head)
  }

  /** Throws DiskFault. */
  remove(file: FileNumber): void {
    if (this.#disk.size(valueFileName(file)) >= 0) this.#disk.remove(valueFileName(file))
    this.sizes.delete(file)
  }
}

/** Collects short appends in a buffer. Both methods throw DiskFault. */
class JoinedAppends {
  readonly #output: AppendFile
  readonly #buffer: Uint8Array
  #length = 0

  constructor(output: AppendFile, buffer: Uint8Array) {
    this.#output = output
    this.#buffer = buffer
  }

  append(bytes: Uint8Array): void {
    const isLong = 4 * bytes.length > this.#buffer.length
    if (isLong || this.#length + bytes.length > this.#buffer.length) this.flush()
    if (isLong) return this.#output.append(bytes)
    this.#buffer.set(bytes, this.#length)
    this.#length += bytes.length
  }

  flush(): void {
    if (this.#length > 0) this.#output.append(this.#buffer.subarray(0, this.#length))
    this.#length = 0
  }
}

/** Runs `work`, and returns whether it succeeded. Passes a DiskFault to `onFault`. */
export function attempt(work: () => void, onFault: (fault: DiskFault) => void): boolean {
  try {
    work()
    return true
  } catch (error) {
    if (!(error instanceof DiskFault)) throw error
    onFault(error)
    return false
  }
}

/** To read a value up to this size costs less than to look up its reference. */
const SHORT_VALUE_BYTES_MAX = 8 * 1024

export const isShort = ({ length }: Pick<Location, 'length'>): boolean =>
  length <= SHORT_VALUE_BYTES_MAX

/** For a value that is not kept. A buffer of its own would cost more than a short read. */
export const transientSpace = (at: Location, slab = transientSlab): Uint8Array | undefined =>
  isShort(at) ? slab.allocate(at.length) : undefined

/**
 * Reads the value of the reference `row`. Throws DiskFault, or StateDamaged for the key's group.
 * `spaceFor` may offer space for the value, as in `Disk.read`.
 */
export function readValue(
  disk: Pick<Disk, 'read'>,
  key: Uint8Array,
  row: Uint8Array,
  spaceFor?: (at: Location) => Uint8Array | undefined
): Uint8Array {
  const reference = decodeReference(key, row)
  if (reference === undefined) throw damageAt(key, 'a reference does not match its checksum')
  const { file, offset, length } = reference
  let value: Uint8Array
  try {
    value = disk.read(valueFileName(file), offset, length, spaceFor?.(reference))
  } catch (error) {
    throw isDamage(error) ? damageAt(key, error.message) : error
  }
  if (reference.shift !== undefined) value = joinedValue(value, reference, headOf(row))
  if (matchesChecksum(reference, value)) return value
  throw damageAt(key, `${valueFileName(file)} at offset ${offset} does not match its checksum`)
}

/** The value of the reference `row`, if one flipped bit explains its damage. Throws DiskFault. */
export function correctedValue(
  disk: Pick<Disk, 'read'>,
  key: Uint8Array,
  row: Uint8Array
): Uint8Array | undefined {
  const reference = decodeReference(key, row)
  if (reference === undefined) return undefined
  const { file, offset, length, checksum } = reference
  let value: Uint8Array
  try {
    value = new Uint8Array(disk.read(valueFileName(file), offset, length))
  } catch (error) {
    if (isDamage(error)) return undefined
    throw error
  }
  if (value.length < length) return undefined
  value = joinedValue(value, reference, headOf(row))
  const bit = locateFlippedBit(CRC_32, crc32(value) ^ checksum, value.length)
  if (bit === undefined) return undefined
  flipBit(value, bit)
  return value
}

const isDamage = (error: unknown): error is DiskFault =>
  error instanceof DiskFault && !isTemporaryFault(error) && !isUnwritable(error)

function damageAt(key: Uint8Array, reason: string): DiskFault {
  const group = groupOfStateKey(key)
  if (group === undefined) return new StoreDamaged(`the store is damaged: ${reason}`)
  return new StateDamaged(group, reason, { row: subKeyOf(key).slice() })
}
