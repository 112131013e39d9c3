import type { ByteString } from '../../../../client/redis/reply.ts'
import { ConsumerGroup, groupTree, UNKNOWN } from './consumer-group.ts'
import type { PagedValue } from './paged-value.ts'
import type { StreamId } from './stream-id.ts'
import { Tree } from './tree.ts'

export type StreamEntry = readonly [id: StreamId, ...fieldsAndValues: ByteString[]]

const LAST_ID = 0
const ENTRIES_ADDED = 1
const MAX_DELETED_ID = 2

export class Stream {
  readonly entries: Tree<StreamEntry>
  readonly #value: PagedValue

  constructor(value: PagedValue) {
    this.#value = value
    this.entries = new Tree(value, 0, 1)
  }

  /** The highest id ever added. Its entry may be gone. */
  get lastId(): StreamId {
    return (this.#value.attribute(LAST_ID) ?? 0n) as StreamId
  }

  get entriesAdded(): number {
    return (this.#value.attribute(ENTRIES_ADDED) ?? 0) as number
  }

  /** The highest id that XDEL has deleted. */
  get maxDeletedId(): StreamId {
    return (this.#value.attribute(MAX_DELETED_ID) ?? 0n) as StreamId
  }

  get firstId(): StreamId {
    return this.entries.at(0)?.[0] ?? 0n
  }

  get lastEntry(): StreamEntry | undefined {
    return this.entries.at(this.entries.size - 1)
  }

  setCounters(lastId: StreamId, entriesAdded: number, maxDeletedId: StreamId): void {
    this.#value.setAttribute(LAST_ID, lastId)
    this.#value.setAttribute(ENTRIES_ADDED, entriesAdded)
    this.#value.setAttribute(MAX_DELETED_ID, maxDeletedId)
  }

  add(entry: StreamEntry): void {
    this.entries.put(entry)
    this.setCounters(entry[0], this.entriesAdded + 1, this.maxDeletedId)
  }

  delete(id: StreamId): boolean {
    if (this.entries.delete([id]) === undefined) return false
    if (id > this.maxDeletedId) this.setCounters(this.lastId, this.entriesAdded, id)
    return true
  }

  entriesAfter(id: StreamId, count: number): StreamEntry[] {
    if (id >= this.lastId) return []
    const start = this.entries.upperBound([id])
    return this.entries.slice(start, start + count)
  }

  groups(): ConsumerGroup[] {
    const rows = groupTree(this.#value).slice()
    return rows.map((row) => new ConsumerGroup(this.#value, row))
  }

  group(name: ByteString): ConsumerGroup | undefined {
    const row = groupTree(this.#value).get([name])
    return row && new ConsumerGroup(this.#value, row)
  }

  createGroup(name: ByteString, lastId: StreamId, entriesRead: number): ConsumerGroup {
    const row = [name, lastId, entriesRead] as const
    groupTree(this.#value).put(row)
    return new ConsumerGroup(this.#value, row)
  }

  /** Advances the group to `id`, which must be the next entry after `group.lastId`. */
  advance(group: ConsumerGroup, id: StreamId): void {
    const isNext = this.#hasValidCounter(group) && group.lastId >= this.firstId
    group.moveTo(id, isNext ? group.entriesRead + 1 : this.entriesAddedUpTo(id))
  }

  /**
   * The number of entries that the group has yet to read. As in Redis, it can be unknown
   * (undefined) after entries were deleted.
   */
  lag(group: ConsumerGroup): number | undefined {
    const { firstId, entries } = this
    if (entries.size === 0) return 0
    if (group.lastId < firstId && this.maxDeletedId < firstId) return entries.size
    const read = this.#hasValidCounter(group)
      ? group.entriesRead
      : this.entriesAddedUpTo(group.lastId)
    return read === UNKNOWN ? undefined : this.entriesAdded - read
  }

  #hasValidCounter({ entriesRead, lastId }: ConsumerGroup): boolean {
    return entriesRead !== UNKNOWN && (this.maxDeletedId === 0n || this.maxDeletedId < lastId)
  }

  /**
   * Returns how many entries were ever added up to and including `id`. The count is known only at
   * the two ends of the stream, and is UNKNOWN elsewhere.
   */
  entriesAddedUpTo(id: StreamId): number {
    if (id === this.lastId) return this.entriesAdded
    const { firstId } = this
    if (id > firstId || this.maxDeletedId >= firstId) return UNKNOWN
    return this.entriesAdded - this.entries.size + (id === firstId ? 1 : 0)
  }
}
