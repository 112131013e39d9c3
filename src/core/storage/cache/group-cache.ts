import { assert, panic } from '../../../base/platform/assert.ts'
import type { StateWrite } from '../../../base/platform/state-store.ts'
import type { Slab } from '../../../base/protocol/encoding/slab.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { hasWholeHeader } from '../../state/keys/keys.ts'
import { StateDamaged } from '../../state/rows/damage.ts'
import { isLargeCopy, substituteFor } from '../../state/rows/lost-record.ts'
import { Quarantine } from '../../state/rows/quarantine.ts'
import { DATA_PREFIX, isBlockKey, isHistoryKey } from '../../state/rows/row-keys.ts'
import type { RecordPart, Table, UsedRow } from '../../state/rows/rows.ts'
import { UNREAD_RECORDS } from '../../state/rows/unread-record.ts'
import type { LargeRowSizes } from '../compaction/stale-data.ts'
import type { Location } from '../layout/reference.ts'
import {
  type Generation,
  GROUP_POINTER,
  pointerKey,
  staleMarkerKey,
  stateKey,
  statePrefix
} from '../layout/store-keys.ts'
import type { ValueHead } from '../values/head-cache.ts'
import { OffloadedRow, type RowWrite, type UnflushedRow } from '../values/offloaded-row.ts'
import type { SeparatedStore } from '../values/separated-store.ts'
import type { PrefetchBudget } from '../values/value-reader.ts'
import { type DirectoryBudget, KeyDirectory } from './key-directory.ts'
import { KeyFilter, type KeyFilterBudget } from './key-filter.ts'
import { isCacheable, type RecordCache, RecordMap, type Slot, slotBytes } from './record-cache.ts'
import { HeldRows, type RowMemory } from './row-memory.ts'

const NONE: readonly Slot[] = []
/**
 * A flush copies a user key into the key index and the index of its value file, and LevelDB copies
 * those again. The overhead of a slot covers that only for a short key.
 */
const KEY_COPIES = 4
const SHORT_KEY_BYTES = 128
export const keyCopyBytes = (userKey: Uint8Array): number =>
  KEY_COPIES * Math.max(0, userKey.length - SHORT_KEY_BYTES)
const ANY_HEAD = (): boolean => true
/** A scan reads all values of the keys in a group's directory in one turn, so they must be small. */
const isListable = ({ value }: Slot): boolean => value === undefined || isCacheable(value)

interface UncachedRow {
  readonly key: Uint8Array
  readonly bytes: number
  readonly location: Location | undefined
}

export interface GroupCacheDeps {
  readonly store: SeparatedStore
  readonly cache: RecordCache
  readonly rowMemory: RowMemory
  readonly directoryBudget: DirectoryBudget
  /** See NodeKeys. */
  readonly nodeKeys: { onChange(slot: Slot): void; clear(): void }
  readonly keyFilterBudget: KeyFilterBudget
  readonly largeRowSizes: LargeRowSizes
  readonly isIntact: (key: Uint8Array, record: Uint8Array) => boolean
  readonly onDirty: () => void
  readonly onDamage: (damage: StateDamaged) => void
}

/**
 * One group's unflushed changes and cached records, layered over its records in the store. The rows
 * of the history bypass the record cache and the key filter, where they would displace keys.
 */
export class GroupCache implements Table {
  readonly group: GroupId
  /** Its `unflushed` has all changes of the next flush and of the one in progress. */
  readonly directory: KeyDirectory
  readonly #store: SeparatedStore
  readonly #cache: RecordCache
  readonly #records: RecordMap
  readonly #rowMemory: RowMemory
  readonly #storedKeys: KeyFilter
  readonly #largeRowSizes: LargeRowSizes
  readonly #isIntact: GroupCacheDeps['isIntact']
  readonly #onDirty: () => void
  readonly #nodeKeys: GroupCacheDeps['nodeKeys']
  readonly #onDamage: GroupCacheDeps['onDamage']
  #generation: Generation
  #prefix: Uint8Array
  #highestGeneration: Generation
  /** False if the store has no state for the group: it was never flushed, or was dropped. */
  #live: boolean
  /** The changes for the next flush, whose number is `#flushNumber`. */
  #dirty: Slot[] = []
  #dirtyBytes = 0
  #dirtyBlockBytes = 0
  #keyCopyBytes = 0
  #memoryOnlyBytes = 0
  #flushNumber = 1
  /** The changes of the flush in progress. */
  #flushing: readonly Slot[] | undefined
  /** The values of those two lists. A slot in both has only its newer value. */
  #dirtyRows: HeldRows
  #flushingRows: HeldRows
  /** The last row that was read but not cached. Must be reset whenever the store changes. */
  #uncached: UncachedRow | undefined
  /** The changes in `#dirty` that probably leave a value in its file as it is. */
  readonly #keepingValues = new Set<Slot>()
  /** Whether the group's stored state is being replaced or dropped. */
  #switching = false
  /** Whether the changes must never be flushed. Ends when the state is replaced or dropped. */
  #isAbandoned = false
  #isRepairable = false
  receiving = false
  /** The part of `dirtyBytes` that copies unread records. */
  unreadBytes = 0
  /** Ends when all its rows are overwritten, or the state is replaced, dropped or reverted. */
  quarantine: Quarantine | undefined

  constructor(group: GroupId, deps: GroupCacheDeps) {
    const { store } = deps
    this.group = group
    this.directory = new KeyDirectory(deps.directoryBudget, isListable)
    this.#store = store
    this.#cache = deps.cache
    this.#records = new RecordMap(deps.cache, group)
    this.#rowMemory = deps.rowMemory
    this.#dirtyRows = new HeldRows(deps.rowMemory)
    this.#flushingRows = new HeldRows(deps.rowMemory)
    this.#storedKeys = new KeyFilter(deps.keyFilterBudget)
    this.#largeRowSizes = deps.largeRowSizes
    this.#isIntact = deps.isIntact
    this.#onDirty = deps.onDirty
    this.#nodeKeys = deps.nodeKeys
    this.#onDamage = deps.onDamage
    const stored = store.get(pointerKey(group))
    const pointer = stored === undefined ? undefined : GROUP_POINTER.decode(stored)
    this.#generation = pointer?.generation ?? 0
    this.#live = pointer?.live ?? false
    this.#highestGeneration = this.#generation
    this.#prefix = statePrefix(group, this.#generation)
    if (stored === undefined) this.#storedKeys.beginEmpty()
  }

  get generation(): Generation {
    return this.#generation
  }

  get prefix(): Uint8Array {
    return this.#prefix
  }

  get isStored(): boolean {
    return this.#live
  }

  get dirtyBytes(): number {
    return this.#dirtyBytes + this.#keyCopyBytes
  }

  /** What the next flush writes. An offloaded row counts half, because it is written only once. */
  get flushSpaceBytes(): number {
    return this.#dirtyBytes - this.#memoryOnlyBytes - this.#dirtyRows.offloadedBytes / 2
  }

  /** The part of `dirtyBytes` that a flush may write to the disk. */
  get dirtyDiskBytes(): number {
    return this.dirtyBytes - this.#memoryOnlyBytes
  }

  /** The part of `dirtyBytes` that is in blocks of the history. */
  get dirtyBlockBytes(): number {
    return this.#dirtyBlockBytes
  }

  get unflushedSlots(): ReadonlySet<Slot> {
    return new Set([...this.#dirty, ...(this.#flushing ?? NONE)])
  }

  get dirty(): boolean {
    return !this.#switching && !this.#isAbandoned && this.#dirty.length > 0
  }

  get(key: Uint8Array, part: RecordPart = 'whole', scanSlab?: Slab): Uint8Array | undefined {
    const slot = this.#records.find(key)
    if (slot !== undefined) {
      if (part === 'whole' && this.quarantine?.valueAt(key)) throw this.reportBadRow(key)
      return this.readSlot(slot)
    }
    if (this.quarantine?.covers(key)) return this.#getQuarantined(key, part)
    if (part === 'head' && isBlockKey(key)) return this.#headOfBlock(key)
    if (isHistoryKey(key)) return this.#getUncached(key, isBlockKey(key))
    if (!this.#storedKeys.mayContain(this.#records.lastHash)) return undefined
    const storeKey = stateKey(this.#prefix, key)
    const { reader, heads } = this.#store
    const unread =
      part === 'copy' && this.#rowMemory.defersCopies && this.#leaveUnread(key, storeKey)
    if (unread) return unread
    const known = part === 'head' ? heads.find(storeKey) : undefined
    if (known !== undefined) {
      this.#onUncached(key, known)
      return known.head
    }
    const located = reader.atCachedLocation(storeKey, part !== 'head', scanSlab)
    if (located !== undefined) return this.#onLocated(key, located, scanSlab ? 'scan' : 'get')
    const isEnough = key[0] === DATA_PREFIX[0] ? hasWholeHeader : ANY_HEAD
    const stored = part === 'head' ? reader.getHead(storeKey, isEnough) : reader.lookUp(storeKey)
    if (stored === undefined) {
      // A transaction looks each key up again to evaluate its write, and to apply it.
      this.#records.addAbsent(key)
      this.#storedKeys.onMiss(this.#prefix, this.#flushing ?? NONE)
      return undefined
    }
    const isWhole = stored instanceof Uint8Array
    if (isWhole && !this.#isIntact(key, stored)) throw this.reportBadRow(key)
    if (isWhole && isCacheable(stored)) this.#records.addClean(key, stored)
    else this.#onUncached(key, stored)
    return isWhole ? stored : stored.head
  }

  /** The length of a key's record, or 0 if there is none. It reads no large value. */
  lengthOf(key: Uint8Array): number {
    const slot = this.#records.find(key)
    if (slot !== undefined) return slot.value?.length ?? 0
    if (this.quarantine?.covers(key)) return this.quarantine.valueAt(key)?.length ?? 0
    if (!this.#storedKeys.mayContain(this.#records.lastHash)) return 0
    return this.#store.reader.getHead(stateKey(this.#prefix, key), ANY_HEAD)?.length ?? 0
  }

  /**
   * Returns the head of a large record in a value file; see unread-record.ts. The record has no
   * unflushed change, so it stays in the store until the flush of its copies.
   */
  #leaveUnread(key: Uint8Array, storeKey: Uint8Array): Uint8Array | undefined {
    const found = key[0] === DATA_PREFIX[0] && this.#store.reader.getHead(storeKey, hasWholeHeader)
    if (!found || found instanceof Uint8Array || !isLargeCopy(found)) return undefined
    const [{ head, length }, ownKey] = [found, storeKey.slice()]
    this.#onUncached(key, found)
    UNREAD_RECORDS.set(head, {
      length,
      copyTo: (to, draft) => this.set(to, this.#rowMemory.copyUnread(ownKey, length, to, draft))
    })
    return head
  }

  /** While the page cache has it, reading such a record again costs little more than caching it. */
  #onLocated(key: Uint8Array, record: Uint8Array, reader: 'get' | 'scan'): Uint8Array {
    const isAdmitted = isCacheable(record) && (this.#cache.admitsCheapRecord(reader) || this.isCold)
    if (isAdmitted) this.#records.addClean(key, record)
    else this.#onUncached(key, record)
    return record
  }

  #onUncached(key: Uint8Array, stored: Uint8Array | ValueHead): void {
    const location = stored instanceof Uint8Array ? undefined : stored.location
    this.#uncached = { key, bytes: stored.length, location }
    this.#store.keptValues.onRead(key, stored)
    if (!isCacheable(stored)) this.#largeRowSizes.set(this.#records.lastHash, stored.length)
  }

  get isCold(): boolean {
    return this.#store.isCold()
  }

  /** Whether `get` would read the store. */
  needsStore(key: Uint8Array, part: RecordPart = 'whole'): boolean {
    if (this.#records.find(key) !== undefined) return false
    if (isHistoryKey(key)) return true
    if (!this.#storedKeys.mayContain(this.#records.lastHash)) return false
    return part !== 'head' || !this.#store.heads.find(stateKey(this.#prefix, key))
  }

  /** Prepares `get` without blocking, and calls `done` later. */
  prefetch({ key, part }: UsedRow, budget: PrefetchBudget, done: () => void): void {
    this.#store.reader.prefetch(stateKey(this.#prefix, key), part !== 'head', budget, done)
  }

  #getQuarantined(key: Uint8Array, part: RecordPart): Uint8Array | undefined {
    const substitute = this.quarantine && substituteFor(this.quarantine, key, part)
    return substitute ?? this.#getUncached(key, true)
  }

  #headOfBlock(key: Uint8Array): Uint8Array | undefined {
    const stored = this.#store.reader.getHead(stateKey(this.#prefix, key), ANY_HEAD)
    return stored !== undefined && 'head' in stored ? stored.head : this.#getUncached(key, true)
  }

  #getUncached(key: Uint8Array, mustExist: boolean): Uint8Array | undefined {
    const stored = this.#store.get(stateKey(this.#prefix, key))
    if (stored === undefined ? mustExist : !this.#isIntact(key, stored))
      throw this.reportBadRow(key)
    return stored
  }

  /** Throws DiskFault. */
  readSlot({ key, value }: Slot): Uint8Array | undefined {
    if (!(value instanceof OffloadedRow)) return value
    const row = value.read()
    if (row === undefined) throw this.reportBadRow(key)
    return row
  }

  /** Throws DiskFault. */
  set(key: Uint8Array, value: UnflushedRow | undefined): void {
    if (this.#switching) panic(`group ${this.group} was changed while its state is being replaced`)
    if (this.#dirty.length === 0) this.#onDirty()
    this.quarantine?.onWritten(key)
    const slot = this.#records.find(key)
    const before = slot?.value?.length
    const isBytes = value instanceof Uint8Array
    if (value instanceof OffloadedRow) this.unreadBytes += value.length
    const keepsValue = isBytes && this.#store.keptValues.isLikely(key, slot?.value, value)
    if (slot?.flush === this.#flushNumber && slot.value) this.#dirtyRows.delete(slot.value)
    const row = isBytes ? this.#rowMemory.offloadIfFull(value) : value
    if (row !== undefined) this.#dirtyRows.add(row)
    const added = this.#records.set(key, row, this.#flushNumber)
    const changed = added ?? (slot as Slot)
    if (keepsValue) this.#keepingValues.add(changed)
    const isOverwrite = before !== undefined && value !== undefined
    if (!isOverwrite) this.#nodeKeys.onChange(changed)
    if (!isOverwrite || !isListable(changed)) this.directory.onChange(changed)
    if (isBlockKey(key)) this.#dirtyBlockBytes += (value?.length ?? 0) - (added ? 0 : (before ?? 0))
    if (added === undefined) this.#dirtyBytes += (value?.length ?? 0) - (before ?? 0)
    else {
      if (!this.#storedKeys.mayContain(added.hash)) added.mayBeStored &&= isHistoryKey(key)
      const isUncached = slot === undefined && added.mayBeStored
      const read = this.#uncached?.key === key ? this.#uncached : undefined
      const known = before ?? read?.bytes
      added.replacedAt = read?.location
      added.isStored = known !== undefined
      added.replacedBytes = known ?? (isUncached ? this.#largeRowSizes.get(added.hash) : undefined)
      this.#uncached = undefined
      this.#dirty.push(added)
      this.directory.unflushed.add(added)
      if (key[0] === DATA_PREFIX[0]) this.#keyCopyBytes += keyCopyBytes(key)
      // `slotBytes` counts a key twice. The disk gets it once, unless the value goes to a file.
      else this.#memoryOnlyBytes += Math.max(0, key.length - (value?.length ?? 0))
      this.#dirtyBytes += slotBytes(added)
    }
  }

  onLost(key: Uint8Array, placeholder: Uint8Array): void {
    this.quarantine ??= new Quarantine({ values: [], blocks: [] }, 'alone')
    this.quarantine.add(key, placeholder)
  }

  /** Starts a flush by appending the changes to `batch`. */
  freeze(batch: RowWrite[]): void {
    assert(this.#flushing === undefined, 'a flush is already in progress')
    const slots = this.#dirty
    this.#flushing = slots
    const emptyRows = this.#flushingRows
    this.#flushingRows = this.#dirtyRows
    this.#dirtyRows = emptyRows
    this.#resetDirty()
    this.#flushNumber++
    if (!this.#live) {
      this.#live = true
      batch.push(this.pointerWrite({ generation: this.#generation, live: true }))
    }
    for (const slot of slots) {
      const { key, value, replacedAt } = slot
      slot.replacedAt = undefined
      const wasStored = slot.mayBeStored ? slot.isStored || undefined : false
      // A key that was created and deleted between two flushes, as in a queue, needs no tombstone.
      slot.mayBeStored ||= value !== undefined
      const isTracked = value !== undefined && !isBlockKey(key)
      if (isTracked) this.#storedKeys.add(slot.hash)
      if (isTracked && !isCacheable(value)) this.#largeRowSizes.set(slot.hash, value.length)
      // Every deleted row is stale data, even if its size is unknown.
      const replacedBytes = slot.replacedBytes ?? (value === undefined ? 0 : undefined)
      if (!slot.mayBeStored) continue
      const write = {
        key: stateKey(this.#prefix, key),
        value,
        replacedBytes,
        replacedAt,
        wasStored
      }
      const isKeeping = this.#keepingValues.size > 0 && this.#keepingValues.delete(slot)
      batch.push(isKeeping ? { ...write, mayKeepValue: true } : write)
    }
    this.#keepingValues.clear()
  }

  #resetDirty(): void {
    this.#dirty = []
    this.#dirtyBytes = this.#dirtyBlockBytes = this.unreadBytes = 0
    this.#keyCopyBytes = this.#memoryOnlyBytes = 0
    this.#uncached = undefined
  }

  onFlushed(): void {
    if (this.#flushing !== undefined) this.#records.onFlushed(this.#flushing, this.#flushNumber - 1)
    this.quarantine?.onFlushed(this.#flushing ?? NONE)
    if (this.quarantine?.isEmpty) this.quarantine = undefined
    this.#flushing = undefined
    this.directory.onFlushed(this.#dirty)
    this.#flushingRows.clear()
  }

  isIntact(key: Uint8Array, record: Uint8Array): boolean {
    return this.#isIntact(key, record)
  }

  /** Reports a row that failed its check, and returns the fault for the reader. */
  reportDamage(damage: StateDamaged): StateDamaged {
    this.#onDamage(damage)
    return damage
  }

  reportBadRow(key: Uint8Array): StateDamaged {
    const place = { row: key.slice() }
    return this.reportDamage(new StateDamaged(this.group, 'a row does not match its hash', place))
  }

  get isAbandoned(): boolean {
    return this.#isAbandoned
  }

  /** Whether the abandoned state may be repaired, and so needs all its stored values. */
  get isRepairable(): boolean {
    return this.#isAbandoned && this.#isRepairable
  }

  abandon(isRepairable: boolean): void {
    this.#isAbandoned = true
    this.#isRepairable = isRepairable
  }

  giveUpRepair(): void {
    this.#isRepairable = false
  }

  /** Returns a generation that no record in the store uses. */
  nextGeneration(): Generation {
    let generation = this.#highestGeneration + 1
    while (this.#store.get(staleMarkerKey(this.group, generation)) !== undefined) generation++
    this.#highestGeneration = generation
    return generation
  }

  /**
   * Starts to replace or drop the group's state. Until `finishSwitch`, writes are forbidden and the
   * group is not flushed.
   */
  beginSwitch(): void {
    assert(!this.#switching, `the state of group ${this.group} is already being replaced`)
    this.#switching = true
  }

  finishSwitch(generation: Generation, live: boolean): void {
    this.#generation = generation
    this.#prefix = statePrefix(this.group, generation)
    this.#live = live
    this.#resetDirty()
    this.#flushing = undefined
    this.#records.clear()
    this.#keepingValues.clear()
    this.#storedKeys.clear()
    this.directory.clear()
    this.#nodeKeys.clear()
    this.#store.forgetLocations(this.group)
    this.#switching = false
    this.#isAbandoned = false
    this.quarantine = undefined
    this.#dirtyRows.clear()
  }

  pointerWrite(pointer: { generation: Generation; live: boolean }): StateWrite {
    return { key: pointerKey(this.group), value: GROUP_POINTER.encode(pointer) }
  }
}
