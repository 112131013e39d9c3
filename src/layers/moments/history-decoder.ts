import { unreachable } from '../../base/platform/assert.ts'
import type { Content } from '../../base/protocol/backup/records.ts'
import { ByteReader, concatBytes, Malformed, NO_BYTES } from '../../base/protocol/bytes.ts'
import {
  type Change,
  decodeBlock,
  type RecordedFlush,
  type RecordedKey,
  type RecordedPage,
  readChanges
} from '../../base/protocol/history/block.ts'
import type { Stamp } from '../../base/protocol/history/stamp.ts'
import { type GroupId, hex } from '../../base/protocol/ids.ts'
import { decodeRecord, type KeyRecord } from '../../base/protocol/keys/record.ts'
import { bytesOfChange, type WatchedChange } from '../../base/protocol/reads/watch.ts'
import { type Section, sectionOfKey } from '../../base/protocol/redis/databases.ts'
import type { PageChange, PageSet } from '../../base/protocol/redis/pages.ts'
import type { BlockDecoder } from '../../client/operations/changes/change-merger.ts'
import { kindOf } from './record-kinds.ts'

type Effect =
  /** `content` is undefined if a copy must not have the key. */
  | {
      readonly type: 'key'
      readonly content: Content | undefined
      readonly previousPageSet: PageSet | undefined
    }
  | { readonly type: 'page'; readonly pageSet: PageSet; readonly change: PageChange }
  /** The owner of a page set changes. A set without an earlier owner is new. */
  | { readonly type: 'owner'; readonly pageSet: PageSet; readonly isNew: boolean }
  | { readonly type: 'flush'; readonly section: Section }

/** A change in the form that ChangeMerger can order and measure. */
export interface SourceChange extends WatchedChange {
  readonly group: GroupId
  readonly stamp: Stamp
  readonly effect: Effect
}

/** The row key of a page is 'p', its page set and its number. That of the owner has no number. */
const OWNER_ROW_BYTES = 17
/** The values of a larger block are copied, because a view would also keep its old values. */
const VIEWED_BYTES_MAX = 32 * 1024

/** The result returns SourceChange objects. */
export function newHistoryDecoder(since: Stamp): BlockDecoder {
  const decoders: PartitionDecoder[] = []
  return (group, pieces) => {
    decoders[group] ??= new PartitionDecoder(group, since)
    return decoders[group].decode(pieces)
  }
}

class PartitionDecoder {
  readonly #group: GroupId
  readonly #since: Stamp
  #offset = 0
  /** The highest of the current block. */
  #stamp = 0
  /** Those that a change with an earlier stamp may still follow. */
  #flushes: RecordedFlush[] = []
  #copies = false

  constructor(group: GroupId, since: Stamp) {
    this.#group = group
    this.#since = since
  }

  /** The first piece may begin with bytes that an earlier page has brought. */
  decode(pieces: readonly WatchedChange[]): SourceChange[] {
    const decoded: SourceChange[] = []
    const blocks = Map.groupBy(
      pieces,
      (piece) => piece.position - bytesOfChange(piece) - piece.revision
    )
    for (const [start, own] of blocks) {
      const end = (own.at(-1) as WatchedChange).position
      const bytes = concatBytes(own.map(({ value }) => value as Uint8Array))
      const length = end - Math.max(start, this.#offset)
      if (length <= 0 || length > bytes.length) throw new Malformed('its pieces have a gap')
      this.#copies = bytes.length > VIEWED_BYTES_MAX
      for (const change of this.#read(bytes.subarray(-length), start >= this.#offset)) {
        const converted = change.stamp > this.#since && this.#convert(change)
        if (converted) decoded.push(converted)
      }
      this.#offset = end
    }
    return decoded
  }

  #read(bytes: Uint8Array, isNewBlock: boolean): readonly Change[] {
    const block = isNewBlock ? decodeBlock(bytes) : undefined
    const { changes, stamp } = block ?? readChanges(new ByteReader(bytes), this.#stamp)
    if (block) this.#flushes = this.#flushes.filter((flush) => flush.stamp > block.closed)
    this.#stamp = stamp
    return changes
  }

  #convert(change: Change): SourceChange | undefined {
    switch (change.type) {
      case 'key':
        return this.#ofKey(change)
      case 'page':
        return this.#ofPage(change)
      case 'flush':
        this.#flushes.push(change)
        if (change.after === undefined) return undefined
        return this.#keyless(change, { type: 'flush', section: change.section })
      default:
        return unreachable(change)
    }
  }

  #ofKey(change: RecordedKey): SourceChange {
    const { position, ordinal, revision, expired, stamp } = change
    const key = this.#keep(change.rowKey.subarray(1))
    const record =
      change.record && !this.#isFlushed(change, key) ? this.#keep(change.record) : undefined
    const content = unlessLeased(key, record)
    const previousPageSet = unlessLeased(key, change.previous)?.attributes?.pageSet
    const effect = { type: 'key', content, previousPageSet } as const
    const value = content?.value
    return { position, ordinal, revision, expired, group: this.#group, stamp, key, value, effect }
  }

  #ofPage(recorded: RecordedPage): SourceChange {
    const { rowKey, before, after, kept } = recorded
    const pageSet = hex(rowKey.subarray(1, OWNER_ROW_BYTES))
    if (rowKey.length === OWNER_ROW_BYTES)
      return this.#keyless(recorded, { type: 'owner', pageSet, isNew: before === undefined })
    const number = new ByteReader(rowKey.subarray(OWNER_ROW_BYTES))
    const bytes = after && this.#keep(after)
    const change = { page: number.u32() * 2 ** 32 + number.u32(), bytes, ...(kept && { kept }) }
    return this.#keyless(recorded, { type: 'page', pageSet, change }, bytes)
  }

  #keyless({ stamp }: Change, effect: Effect, value?: Uint8Array): SourceChange {
    const group = this.#group
    return {
      position: 0,
      ordinal: 0,
      revision: 0,
      expired: false,
      group,
      stamp,
      key: NO_BYTES,
      value,
      effect
    }
  }

  /** A flush covers the writes that were prepared before it, even if they commit after it. */
  #isFlushed({ isHidden, stamp, revision }: RecordedKey, key: Uint8Array): boolean {
    if (!isHidden) return false
    const section = sectionOfKey(key)
    const next = this.#flushes.find((flush) => flush.section === section && flush.stamp > stamp)
    return next === undefined || revision <= (next.before ?? -1)
  }

  #keep(bytes: Uint8Array): Uint8Array {
    return this.#copies ? new Uint8Array(bytes) : bytes
  }
}

/** The cursor is not copied either, but the reader of steps must first see its value. */
function unlessLeased(key: Uint8Array, stored: Uint8Array | undefined): KeyRecord | undefined {
  const record = stored && decodeRecord(stored)
  return kindOf({ key, isLeased: record?.lease !== undefined }) === 'leased' ? undefined : record
}
