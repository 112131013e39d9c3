import { CONTENT } from '../../base/protocol/backup/records.ts'
import { ByteReader, ByteWriter, Malformed } from '../../base/protocol/bytes.ts'
import { boolean, count, type ValueOf, varint } from '../../base/protocol/encoding/layout.ts'
import { flagsByte, ifBit, orElse, orUndefined } from '../../base/protocol/encoding/struct.ts'
import { union, variant } from '../../base/protocol/encoding/union.ts'
import { timeOfMoment } from '../../base/protocol/history/moment.ts'
import type { Stamp } from '../../base/protocol/history/stamp.ts'
import { KEY } from '../../base/protocol/keys/operation.ts'
import { SECTIONS } from '../../base/protocol/redis/databases.ts'
import { PAGE_CHANGES, type PageChange } from '../../base/protocol/redis/pages.ts'
import { BLOCK_BYTES } from '../backup-files/file-format.ts'
import { BackupReader, InvalidBackup } from '../backup-files/file-reader.ts'
import { type Step, type StepFlush, type StepWrite, TRANSACTION_SIZE } from '../moments/steps.ts'
import type { ArchiveFile } from './archive.ts'

// A step can exceed a block, so it is a series of entries. docs/contributing/storage-format.md
// specifies them.

type Entry = ValueOf<typeof ENTRY>
const ENTRY = union(
  'type',
  {
    write: variant(1, { key: KEY, revision: varint }, flagsByte(), {
      content: orElse(ifBit(1, CONTENT), undefined),
      pagesFrom: orUndefined(ifBit(2, KEY))
    }),
    page: variant(2, { pages: PAGE_CHANGES }),
    flush: variant(3, { section: count(SECTIONS - 1), partition: varint, partitions: varint }),
    end: variant(4, { stamp: varint, counter: varint, isPartial: boolean })
  },
  (tag) => `unknown entry type ${tag}`
)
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
    for (const flush of flushes) this.#add({ type: 'flush', ...flush })
    for (const { key, revision, content, pagesFrom, pages } of writes) {
      for (const page of pages) this.#add({ type: 'page', pages: [page] })
      this.#add({ type: 'write', key, revision, content, pagesFrom })
    }
    this.#add({ type: 'end', stamp, counter, isPartial })
  }

  take(): readonly Uint8Array[] {
    if (this.#block.length > 0) this.#close()
    return this.#blocks.splice(0)
  }

  #add(entry: Entry): void {
    if (this.#block.length >= BLOCK_BYTES) this.#close()
    ENTRY.write(this.#block, entry)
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
    for (const reader = new ByteReader(block); reader.remaining > 0;) {
      const entry = ENTRY.read(reader)
      this.isAtMoment = false
      if (entry.type === 'write') {
        const { key, revision, content, pagesFrom } = entry
        this.#writes.push({ key, revision, content, pagesFrom, pages: this.#pages.splice(0) })
      } else if (entry.type === 'flush') {
        const { section, partition, partitions } = entry
        this.#flushes.push({ section, partition, partitions })
      } else if (entry.type === 'page') this.#pages.push(...entry.pages)
      else steps.push(this.#end(entry))
    }
    return steps
  }

  #end({ stamp, counter, isPartial }: Extract<Entry, { type: 'end' }>): Step {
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
