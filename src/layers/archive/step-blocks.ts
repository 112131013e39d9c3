import { readContent, writeContent } from '../../base/protocol/backup/records.ts'
import { ByteReader, ByteWriter, Malformed } from '../../base/protocol/bytes.ts'
import { readKey } from '../../base/protocol/key-operation.ts'
import { timeOfMoment } from '../../base/protocol/moment.ts'
import { SECTIONS } from '../../base/protocol/redis/databases.ts'
import {
  type PageChange,
  readPageChanges,
  writePageChanges
} from '../../base/protocol/redis/pages.ts'
import type { Stamp } from '../../base/protocol/stamp.ts'
import { BLOCK_BYTES } from '../backup-files/file-format.ts'
import { BackupReader, InvalidBackup } from '../backup-files/file-reader.ts'
import { type Step, type StepFlush, type StepWrite, TRANSACTION_SIZE } from '../moments/steps.ts'
import type { ArchiveFile } from './archive.ts'

// A step can exceed a block, so it is a series of entries. docs/contributing/storage-format.md
// specifies them.

const ENTRY = { write: 1, page: 2, flush: 3, end: 4 } as const
const HAS_CONTENT = 1
const HAS_PAGES_FROM = 2
const STEP_BYTES_MAX = 2 * TRANSACTION_SIZE.bytes

/** Collects steps as the contents of blocks. */
export class StepEncoder {
  readonly #blocks: Uint8Array[] = []
  #block = new ByteWriter()
  #closedBytes = 0

  /** The size of all that was added. */
  get bytes(): number {
    return this.#closedBytes + this.#block.length
  }

  add({ writes, flushes, stamp, counter, isPartial }: Step): void {
    for (const { section, partition, partitions } of flushes)
      this.#entry(ENTRY.flush).varint(section).varint(partition).varint(partitions)
    for (const { key, revision, content, pagesFrom, pages } of writes) {
      for (const page of pages) writePageChanges(this.#entry(ENTRY.page), [page])
      const writer = this.#entry(ENTRY.write).bytes(key).varint(revision)
      writer.u8((content ? HAS_CONTENT : 0) | (pagesFrom ? HAS_PAGES_FROM : 0))
      if (content) writeContent(writer, content)
      if (pagesFrom) writer.bytes(pagesFrom)
    }
    this.#entry(ENTRY.end).varint(stamp).varint(counter).u8(Number(isPartial))
  }

  take(): readonly Uint8Array[] {
    if (this.#block.length > 0) this.#close()
    return this.#blocks.splice(0)
  }

  #entry(type: number): ByteWriter {
    if (this.#block.length >= BLOCK_BYTES) this.#close()
    return this.#block.u8(type)
  }

  #close(): void {
    this.#closedBytes += this.#block.length
    this.#blocks.push(this.#block.finish())
    this.#block = new ByteWriter()
  }
}

/** Reads and checks a file of changes. Rejects with InvalidBackup. */
export async function* stepsOf(file: ArchiveFile): AsyncGenerator<Step> {
  const reader = await BackupReader.open(file.source)
  const decoder = new StepDecoder(file)
  for await (const steps of reader.steps((block) => decoder.decode(block))) yield* steps
  if (!decoder.isAtMoment) throw new InvalidBackup(`${file.source.name} ends within a transaction`)
}

class StepDecoder {
  isAtMoment = true
  readonly #file: ArchiveFile
  readonly #writes: StepWrite[] = []
  readonly #pages: PageChange[] = []
  readonly #flushes: StepFlush[] = []
  #bytes = 0
  #reached: Stamp

  constructor(file: ArchiveFile) {
    this.#file = file
    this.#reached = file.after
  }

  /** Returns the steps that end in the block. Throws Malformed. */
  decode(block: Uint8Array): readonly Step[] {
    this.#bytes += block.length
    if (this.#bytes > STEP_BYTES_MAX) throw new Malformed(`a step exceeds ${STEP_BYTES_MAX} bytes`)
    const steps: Step[] = []
    for (const reader = new ByteReader(block); reader.remaining > 0; ) {
      const type = reader.u8()
      this.isAtMoment = false
      if (type === ENTRY.write) this.#writes.push(this.#readWrite(reader))
      else if (type === ENTRY.page) this.#pages.push(...readPageChanges(reader))
      else if (type === ENTRY.flush) this.#flushes.push(readFlush(reader))
      else if (type === ENTRY.end) steps.push(this.#readEnd(reader))
      else throw new Malformed(`unknown entry type ${type}`)
    }
    return steps
  }

  #readWrite(reader: ByteReader): StepWrite {
    const [key, revision] = [readKey(reader), reader.varint()]
    const flags = reader.flags(HAS_CONTENT | HAS_PAGES_FROM)
    const content = flags & HAS_CONTENT ? readContent(reader) : undefined
    const pagesFrom = flags & HAS_PAGES_FROM ? readKey(reader) : undefined
    return { key, revision, content, pagesFrom, pages: this.#pages.splice(0) }
  }

  #readEnd(reader: ByteReader): Step {
    const [stamp, counter, isPartial] = [reader.varint(), reader.varint(), reader.boolean()]
    if (stamp <= this.#reached || stamp > this.#file.stamp || this.#pages.length > 0)
      throw new Malformed('the steps are out of order')
    if (!isPartial) this.#reached = stamp
    this.isAtMoment = !isPartial
    this.#bytes = 0
    const time = timeOfMoment(stamp) + (this.#file.header.clockOffsetMs ?? 0)
    const [writes, flushes] = [this.#writes.splice(0), this.#flushes.splice(0)]
    return { stamp, time, counter, isPartial, writes, flushes }
  }
}

const readFlush = (reader: ByteReader): StepFlush => ({
  section: reader.count(SECTIONS - 1),
  partition: reader.varint(),
  partitions: reader.varint()
})
