import { assert } from '../../../base/platform/assert.ts'
import { firstIndex } from '../../../base/platform/binary-search.ts'
import { VALUE_HEAD_BYTES } from '../../../base/platform/state-store.ts'
import type { ByteWriter } from '../../../base/protocol/bytes.ts'
import type { HistoryVersion } from '../../../base/protocol/cluster/map.ts'
import type { Command } from '../../../base/protocol/commands/command.ts'
import type { TransactionId } from '../../../base/protocol/commit/transaction.ts'
import type { HistoryBlock, PageDifference } from '../../../base/protocol/history/block.ts'
import { decodeBlock, headOfBlock, startOfBlock } from '../../../base/protocol/history/block.ts'
import type { Boundary, HistoryOperation } from '../../../base/protocol/history/operation.ts'
import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { type Origin, originOf, SINGLE_COMMAND } from '../../../base/protocol/keys/origin.ts'
import { HASH_BYTES, type KeyChange } from '../../../base/protocol/keys/record.ts'
import type { Section } from '../../../base/protocol/redis/databases.ts'
import type { ChangeRecorder } from '../keys/keys.ts'
import type { EntryBody } from '../log/log-entry.ts'
import type { PartitionStamps } from '../log/stamps.ts'
import { StateDamaged } from '../rows/damage.ts'
import { isLargeCopy } from '../rows/lost-record.ts'
import { hashItem, type ItemHash, MultisetHash } from '../rows/multiset-hash.ts'
import { recordHash, sealRecord } from '../rows/record-hash.ts'
import { blockKey, HISTORY_PREFIX } from '../rows/row-keys.ts'
import type { RecordPart, Table } from '../rows/rows.ts'
import { UNREAD_RECORDS, type UnreadRecord } from '../rows/unread-record.ts'
import { BLOCK_BYTES, OpenBlock, writeFlush, writeKey, writePage } from './blocks.ts'
import { Outlines } from './outlines.ts'
import {
  decodeHead,
  emptyHead,
  encodeHead,
  type HistoryHead,
  hashOfBlock,
  NO_SETTINGS
} from './rows.ts'

export interface HistoryDeps {
  readonly group: GroupId
  readonly table: Table
  readonly hash: MultisetHash
  readonly stamps: PartitionStamps
  /** Returns the group time. */
  readonly time: () => number
}

interface BlockHead {
  readonly start: Boundary
  readonly closed?: Stamp
}

/** The most rows that one `trim` deletes. */
export const TRIM_ROWS_MAX = 256
/**
 * The longest time that one block covers. Only whole blocks are trimmed, so a longer one would keep
 * old changes for the sake of a recent one.
 */
const BLOCK_SPAN_MS_MAX = 60_000
const CACHED_HEADS_MAX = 64

/**
 * The changes of one partition, as a series of numbered blocks (docs/contributing/internals.md).
 * Where a block ends depends only on the log, so all replicas have the same blocks. Methods that
 * read a block throw StateDamaged.
 */
export class PartitionHistory implements ChangeRecorder {
  /** What the entry being applied needs of an old record that it copies. */
  copiedPart: RecordPart = 'whole'
  readonly outlines: Outlines = new Outlines()
  readonly #deps: HistoryDeps
  readonly #head: HistoryHead
  readonly #blockHeads = new Map<number, BlockHead>()
  /** The hash of the head in the table. A partition that never had a history has no such row. */
  #storedHash: ItemHash
  #isFlushed = true
  /** That of the command being applied, or undefined if its entry records none. */
  #origin: Origin | undefined

  /** Throws Malformed. */
  constructor(deps: HistoryDeps) {
    const row = deps.table.get(HISTORY_PREFIX)
    this.#deps = deps
    this.#head = row ? decodeHead(row) : emptyHead()
    this.#storedHash = row ? recordHash(row) : [0, 0]
  }

  get settings(): HistoryVersion {
    return this.#head.settings
  }

  get isRecording(): boolean {
    return this.#head.settings.since > 0
  }

  /** The history has every change with a higher stamp. */
  get oldestStamp(): Stamp {
    return this.isRecording ? this.#head.first.stamp : Number.POSITIVE_INFINITY
  }

  /** The history has every change of a key with a higher position. */
  get oldestPosition(): number {
    return this.isRecording ? this.#head.first.position : Number.POSITIVE_INFINITY
  }

  /** No recorded change has a higher stamp. */
  get latestStamp(): Stamp {
    return this.#head.open.stamp
  }

  /** No number is used twice, even if the history is turned off and on. */
  get firstBlock(): number {
    return this.#head.first.block
  }

  /** The number of the block that takes the next change, unless that seals it first. */
  get openBlock(): number {
    return this.#head.open.start.block
  }

  /** The first block without changes. */
  get endBlock(): number {
    return this.#head.open.end.block
  }

  get bytes(): number {
    return this.recordedBytes - this.#head.first.offset
  }

  /** Includes the dropped blocks. */
  get recordedBytes(): number {
    const { open } = this.#head
    return open.start.offset + open.length
  }

  /** The number of dropped blocks whose rows are yet to be deleted. */
  get droppedBlocks(): number {
    return this.firstBlock - this.#head.firstStored
  }

  /** The first block that may have a change with a higher stamp, or `endBlock`. */
  blockAfterStamp(stamp: Stamp): number {
    return this.findBlock((end) => end.stamp > stamp)
  }

  /** The first block that has a change of a key with a higher position, or `endBlock`. */
  blockAfterPosition(position: number): number {
    return this.findBlock((end) => end.position > position)
  }

  /** The first block whose end satisfies `isPast`, as all later ones must; or `endBlock`. */
  findBlock(isPast: (end: Boundary) => boolean): number {
    const { firstBlock, endBlock } = this
    const endsPast = (block: number): boolean =>
      block >= firstBlock && isPast(this.startOf(block + 1))
    // Most readers follow the latest changes, so the search widens from the end.
    let span = 1
    while (endsPast(endBlock - span)) span *= 2
    const low = endBlock - span + 1
    return low + firstIndex(Math.floor((span - 1) / 2), (index) => endsPast(low + index))
  }

  /** For a block from `firstBlock` up to and including `endBlock`. */
  startOf(block: number): Boundary {
    const { first, open } = this.#head
    if (block === first.block) return first
    if (block >= this.openBlock) return block === this.openBlock ? open.start : open.end
    return (this.#blockHeads.get(block) ?? this.#remember(this.#readStart(block))).start
  }

  /** Every change in this block or a later one has a higher stamp. */
  closedBefore(block: number): Stamp {
    return (
      this.#blockHeads.get(block)?.closed ?? this.#remember(headOfBlock(this.rowOf(block))).closed
    )
  }

  read(block: number): HistoryBlock {
    return decodeBlock(this.rowOf(block))
  }

  /** Like `read`, for a sealed block. It prepares `readKeys`. */
  readAndOutline(block: number): HistoryBlock {
    const row = this.rowOf(block)
    const decoded = decodeBlock(row)
    this.outlines.offer(row, decoded)
    return decoded
  }

  /** Like `read`, but values and pages may be empty. */
  readKeys(block: number): HistoryBlock {
    return decodeBlock(this.outlines.get(block) ?? this.rowOf(block))
  }

  beginEntry(body: Pick<EntryBody, 'recordsOrigins' | 'recordsLostValues'>): void {
    this.#origin = body.recordsOrigins ? SINGLE_COMMAND : undefined
    this.copiedPart = body.recordsLostValues ? 'copy' : 'whole'
  }

  /** Every command that writes for a transaction has the session and number of that transaction. */
  beginCommand(command: Command): void {
    if (this.#origin === undefined || !this.isRecording) return
    const { type } = command.operation
    const commits =
      type === 'transact' || type === 'decide' || type === 'commit' || type === 'resolve'
    this.#origin = commits ? originOf(command) : SINGLE_COMMAND
  }

  /** A member of a round appears as a transaction of its own, or without `id` as a single write. */
  beginMember(id: TransactionId | undefined): void {
    if (this.#origin !== undefined && this.isRecording)
      this.#origin = id ? originOf(id) : SINGLE_COMMAND
  }

  recordKey(
    change: KeyChange,
    previous: Uint8Array | undefined,
    wasFlushed: boolean,
    isFlushed = false
  ): void {
    const writer = this.#beginChange()
    const head = this.#head
    head.ordinal = change.position === head.open.position ? head.ordinal + 1 : 0
    head.open.position = change.position
    const start = head.open.length
    const origin = this.#origin
    // Like the origin, this flag needs an entry of cluster version 5.
    const isHidden = isFlushed && origin !== undefined
    const recorded = { ordinal: head.ordinal, previous, wasFlushed, isHidden, origin }
    const unread = previous && UNREAD_RECORDS.get(previous)
    const at = writeKey(writer, change, recorded, unread)
    if (this.copiedPart !== 'copy' || !previous || !isLargeCopy(unread ?? previous))
      return this.#endChange()
    // Hash only the first bytes of the large old value. A replica that has lost the value records a
    // placeholder, which begins with the same bytes, and both must get the same hash.
    const earlier = head.open.bytes.subarray(0, start)
    this.seal(hashItem(previous.subarray(0, HASH_BYTES), earlier, HASH_BYTES), unread, at)
  }

  recordPage(difference: PageDifference): void {
    writePage(this.#beginChange(), difference)
    this.#endChange()
  }

  recordFlush(section: Section, before: number | undefined, after: number | undefined): void {
    writeFlush(this.#beginChange(), section, before, after)
    this.#endChange()
  }

  /** `counter` is that of the partition. */
  run(operation: HistoryOperation, counter: number): void {
    if (operation.step === 'configure') return this.#configure(operation, counter)
    if (operation.step === 'reset') return this.reset(counter)
    this.#trim(operation.first)
    if (operation.seals) this.seal()
  }

  /**
   * Ends the open block. Only a command may do so, or the replicas would differ. `hash` replaces
   * the block's own in the checksum of the history. `unread` belongs `at` there in the block.
   */
  seal(hash?: ItemHash, unread?: UnreadRecord, at = 0): void {
    const { open, checksum } = this.#head
    if (open.length === 0) return
    const rowKey = blockKey(open.start.block)
    const row = sealRecord(rowKey, open.bytes)
    checksum.add(hash ?? recordHash(row))
    this.#deps.hash.add(hashOfBlock(rowKey))
    if (unread === undefined) this.#deps.table.set(rowKey, row)
    else unread.copyTo(rowKey, { bytes: row, at })
    this.#remember(headOfBlock(row))
    const { end } = open
    this.#head.open = new OpenBlock({ ...end, offset: end.offset + (unread?.length ?? 0) })
    this.#isFlushed = false
  }

  /** Drops the history, and records nothing until the next CONFIGURE. */
  reset(counter: number): void {
    if (this.settings.version === 0) return
    this.#dropAll(counter)
    this.#head.settings = NO_SETTINGS
  }

  /** What the next flush will add to the hash of the partition. */
  unflushedHash(): MultisetHash {
    const hash = new MultisetHash()
    if (!this.#isFlushed) this.#replaceHash(hash, encodeHead(this.#head))
    return hash
  }

  flush(): void {
    if (this.#isFlushed) return
    const row = encodeHead(this.#head)
    this.#replaceHash(this.#deps.hash, row)
    this.#deps.table.set(HISTORY_PREFIX, row)
    this.#storedHash = recordHash(row)
    this.#isFlushed = true
  }

  #replaceHash(hash: MultisetHash, headRow: Uint8Array): void {
    hash.remove(this.#storedHash)
    hash.add(recordHash(headRow))
  }

  #configure({ version, since }: HistoryVersion, counter: number): void {
    // Start no history while a transaction without a stamp, from an old release, is prepared. It
    // would get a different stamp in each partition.
    if (version <= this.settings.version || this.#deps.stamps.closed === 0) return
    if (since !== this.settings.since) this.#dropAll(counter)
    this.#head.settings = { version, since }
    this.#isFlushed = false
  }

  #dropAll(position: number): void {
    this.seal()
    const stamp = Math.max(this.latestStamp, this.#deps.stamps.applied)
    this.#head.first = { ...this.#head.open.start, stamp, position, time: this.#deps.time() }
    this.#head.open = new OpenBlock(this.#head.first)
    this.#isFlushed = false
  }

  #trim(first: Boundary): void {
    const head = this.#head
    if (first.block > this.firstBlock && first.block <= this.openBlock) head.first = first
    for (let left = Math.min(this.droppedBlocks, TRIM_ROWS_MAX); left > 0; left--) {
      const rowKey = blockKey(head.firstStored++)
      this.#deps.hash.remove(hashOfBlock(rowKey))
      this.#deps.table.set(rowKey, undefined)
      this.#isFlushed = false
    }
  }

  #beginChange(): ByteWriter {
    const head = this.#head
    const time = this.#deps.time()
    if (time - head.openedAt > BLOCK_SPAN_MS_MAX) this.seal()
    if (head.open.length === 0) head.openedAt = time
    head.open.time = time
    return head.open.append(this.#deps.stamps)
  }

  #endChange(): void {
    this.#isFlushed = false
    if (this.#head.open.length >= BLOCK_BYTES) this.seal()
  }

  /** The stored bytes of a block, which must not be modified. */
  rowOf(block: number, part: RecordPart = 'whole'): Uint8Array {
    assert(block >= this.firstBlock && block < this.endBlock, 'a block is outside the history')
    if (block === this.openBlock) return this.#head.open.bytes
    const rowKey = blockKey(block)
    const row = this.#deps.table.get(rowKey, part)
    if (row !== undefined) return row
    throw new StateDamaged(this.#deps.group, 'a block of the history is missing', { row: rowKey })
  }

  #readStart(block: number): BlockHead {
    const start = startOfBlock(this.rowOf(block, 'head').subarray(0, VALUE_HEAD_BYTES))
    return start === undefined ? headOfBlock(this.rowOf(block)) : { start }
  }

  #remember<Head extends BlockHead>(head: Head): Head {
    if (this.#blockHeads.size === CACHED_HEADS_MAX) this.#blockHeads.clear()
    this.#blockHeads.set(head.start.block, head)
    return head
  }
}
