import { assert } from '../../../base/platform/assert.ts'
import { type AppendFile, type Disk, readFile } from '../../../base/platform/disk.ts'
import {
  ByteReader,
  ByteWriter,
  concatBytes,
  utf8,
  utf8Text
} from '../../../base/protocol/bytes.ts'
import type { StoreId } from '../../../base/protocol/ids.ts'
import type { Boot } from '../../../base/protocol/links/handshake.ts'
import { checksum } from '../../storage/log/log-records.ts'

/** A boot of the node whose data directory has this id. */
export interface BootRecord extends Boot {
  readonly storeId: StoreId
}

export const BOOTS_FILE = 'boots'
const STORE_ID_BYTES = 32
/** All records have this size, so that a torn one does not hide those after it. */
const RECORD_BYTES = 64
const BODY_BYTES = RECORD_BYTES - 4
/** Once this much has been appended, the file is written anew without the outdated records. */
const APPENDED_BYTES_MAX = 256 * 1024

/** Returns the intact records in the order in which they were written. Throws DiskFault. */
export function readBootRecords(disk: Pick<Disk, 'size' | 'read'>): readonly BootRecord[] {
  const bytes = readFile(disk, BOOTS_FILE) ?? new Uint8Array(0)
  const records: BootRecord[] = []
  for (let at = 0; at + RECORD_BYTES <= bytes.length; at += RECORD_BYTES) {
    const record = decodeRecord(bytes.subarray(at, at + RECORD_BYTES))
    if (record !== undefined) records.push(record)
  }
  return records
}

/**
 * Writes the file `boots`. It is separate from the state store, whose flushes can be seconds apart:
 * an appended record survives the end of the process at once. The file stays open, so that a lack
 * of file descriptors does not end an idle node. All methods throw DiskFault.
 */
export class BootJournal {
  readonly #disk: Disk
  readonly #current: () => readonly BootRecord[]
  #file: AppendFile | undefined
  #syncing: AppendFile | undefined
  /** The callbacks that wait for the next sync. */
  #waiters: (() => void)[] = []
  #appendedBytes = 0
  #hasUnsynced = false

  /** `current` returns the records that are not outdated. */
  constructor(disk: Disk, current: () => readonly BootRecord[]) {
    this.#disk = disk
    this.#current = current
  }

  /** Blocks until all current records are durable. */
  rewrite(): void {
    this.close()
    this.#disk.replace(BOOTS_FILE, concatBytes(this.#current().map(encodeRecord)))
    this.#file = this.#disk.open(BOOTS_FILE)
    this.#appendedBytes = 0
    this.#hasUnsynced = false
  }

  /** Requires an earlier `rewrite`, which removes a torn record from the end of the file. */
  append(record: BootRecord): void {
    assert(this.#file !== undefined, 'the boot journal is not open')
    // A rewrite needs the descriptor of the open file.
    if (this.#appendedBytes >= APPENDED_BYTES_MAX && this.#syncing === undefined) {
      this.rewrite()
      return
    }
    this.#file.append(encodeRecord(record))
    this.#appendedBytes += RECORD_BYTES
    this.#hasUnsynced = true
  }

  /** Calls `done` once all records so far are durable, unless the journal is closed by then. */
  whenDurable(done: () => void): void {
    if (!this.#hasUnsynced && this.#syncing === undefined) return done()
    this.#waiters.push(done)
    this.sync()
  }

  /** Starts to make the appended records durable. Returns false if there is nothing to start. */
  sync(): boolean {
    const file = this.#file
    const isNeeded = this.#hasUnsynced || this.#waiters.length > 0
    if (file === undefined || !isNeeded || this.#syncing !== undefined) return false
    const waiters = this.#waiters
    this.#waiters = []
    this.#hasUnsynced = false
    this.#syncing = file
    file.sync((fault) => {
      this.#syncing = undefined
      if (file !== this.#file) file.close()
      if (fault !== undefined) throw fault
      for (const done of waiters) if (this.#file !== undefined) done()
      if (this.#waiters.length > 0) this.sync()
    })
    return true
  }

  close(): void {
    const file = this.#file
    this.#file = undefined
    if (file !== this.#syncing) file?.close()
  }
}

/** Layout: store id as text · boot count, nonce, sequence varints · zeros · CRC-32 (u32). */
function encodeRecord({ storeId, bootCount, bootNonce, durableSequence }: BootRecord): Uint8Array {
  const fields = new ByteWriter(BODY_BYTES).raw(utf8(storeId))
  const body = new Uint8Array(BODY_BYTES)
  body.set(fields.varint(bootCount).varint(bootNonce).varint(durableSequence).finish())
  return new ByteWriter(RECORD_BYTES).raw(body).u32(checksum(body)).finish()
}

function decodeRecord(bytes: Uint8Array): BootRecord | undefined {
  const body = bytes.subarray(0, BODY_BYTES)
  if (new ByteReader(bytes.subarray(BODY_BYTES)).u32() !== checksum(body)) return undefined
  const reader = new ByteReader(body)
  const storeId = utf8Text(reader.raw(STORE_ID_BYTES)) ?? ''
  const bootCount = reader.varint()
  return { storeId, bootCount, bootNonce: reader.varint(), durableSequence: reader.varint() }
}
