import { firstIndex } from '../../../../base/platform/binary-search.ts'
import type { ByteString } from '../../../../client/redis/reply.ts'
import type { Tuple } from './page.ts'
import type { PagedValue } from './paged-value.ts'
import { ID_MAX, type StreamId } from './stream-id.ts'
import { Tree } from './tree.ts'

/** Stands for a counter or time that is not known. */
export const UNKNOWN = -1

/** Converts between the stored time of a delivery or a consumer, and its date. */
export const shiftTime = (time: number, byMs: number): number =>
  time < 0 ? time : Math.min(Math.max(0, time + byMs), Number.MAX_SAFE_INTEGER)

type Name = ByteString
type GroupRow = readonly [group: Name, lastId: StreamId, entriesRead: number]
type ConsumerRow = readonly [group: Name, consumer: Name, seenAtMs: number, activeAtMs: number]
type PendingRow = readonly [group: Name, id: StreamId, consumer: Name, atMs: number, count: number]
type OwnerRow = readonly [group: Name, consumer: Name, id: StreamId]

export interface Consumer {
  readonly name: Name
  /** When it last tried to read or claim. */
  readonly seenAtMs: number
  /** When it last received an entry. */
  readonly activeAtMs: number
}

/** An entry that has been delivered but not acknowledged. */
export interface PendingEntry {
  readonly id: StreamId
  readonly consumer: Name
  readonly deliveredAtMs: number
  readonly deliveries: number
}

export interface PendingFilter {
  readonly consumer?: Name | undefined
  readonly firstId?: StreamId
  readonly lastId?: StreamId
  readonly deliveredByMs?: number
  readonly count?: number
}

export function groupTree(value: PagedValue): Tree<GroupRow> {
  return new Tree(value, 1, 1)
}

/** All groups of a stream share four trees, whose keys begin with the group's name. */
export class ConsumerGroup {
  #row: GroupRow
  readonly #groups: Tree<GroupRow>
  readonly #consumers: Tree<ConsumerRow>
  readonly #pending: Tree<PendingRow>
  readonly #owners: Tree<OwnerRow>

  constructor(value: PagedValue, row: GroupRow) {
    this.#row = row
    this.#groups = groupTree(value)
    this.#consumers = new Tree(value, 2, 2)
    this.#pending = new Tree(value, 3, 2)
    this.#owners = new Tree(value, 4, 3)
  }

  get name(): Name {
    return this.#row[0]
  }

  /** The id of the last entry that was delivered to the group. */
  get lastId(): StreamId {
    return this.#row[1]
  }

  get entriesRead(): number {
    return this.#row[2]
  }

  moveTo(lastId: StreamId, entriesRead: number): void {
    this.#row = [this.name, lastId, entriesRead]
    this.#groups.put(this.#row)
  }

  destroy(): void {
    for (const tree of [this.#groups, this.#consumers, this.#pending, this.#owners]) {
      tree.discard(...spanOf(tree, [this.name]))
    }
  }

  consumers(): Consumer[] {
    return this.#consumers.slice(...spanOf(this.#consumers, [this.name])).map(toConsumer)
  }

  consumer(name: Name): Consumer | undefined {
    const row = this.#consumers.get([this.name, name])
    return row && toConsumer(row)
  }

  putConsumer({ name, seenAtMs, activeAtMs }: Consumer): void {
    this.#consumers.put([this.name, name, seenAtMs, activeAtMs])
  }

  /** Returns the number of pending entries that are dropped with the consumer. */
  deleteConsumer(name: Name): number {
    const [start, end] = spanOf(this.#owners, [this.name, name])
    for (let at = start; at < end;) at += this.#discardPending(at, end)
    this.#owners.discard(start, end)
    this.#consumers.delete([this.name, name])
    return end - start
  }

  /**
   * Removes the pending entries for `#owners` from `start` on, as far as no entry of another
   * consumer lies in between, and returns their number. Such a range costs by pages.
   */
  #discardPending(start: number, end: number): number {
    const positionOf = (at: number): number =>
      this.#pending.lowerBound([this.name, (this.#owners.at(at) as OwnerRow)[2]])
    const first = positionOf(start)
    const isApart = (offset: number): boolean =>
      start + offset >= end || positionOf(start + offset) !== first + offset
    let bound = 1
    while (!isApart(bound)) bound *= 2
    const count = bound === 1 ? 1 : firstIndex(bound, isApart)
    this.#pending.discard(first, first + count)
    return count
  }

  pendingCount(consumer?: Name): number {
    const prefix = consumer === undefined ? [this.name] : [this.name, consumer]
    const [start, end] = spanOf(this.#owners, prefix)
    return end - start
  }

  /** The lowest and the highest pending id. Requires: an entry is pending. */
  pendingBounds(): StreamId[] {
    const [start, end] = spanOf(this.#pending, [this.name])
    return [start, end - 1].map((position) => (this.#pending.at(position) as PendingRow)[1])
  }

  pending(id: StreamId): PendingEntry | undefined {
    const row = this.#pending.get([this.name, id])
    return row && toPendingEntry(row)
  }

  listPending(filter: PendingFilter): PendingEntry[] {
    const { firstId = 0n, lastId = ID_MAX, deliveredByMs = Infinity, count = Infinity } = filter
    const entries: PendingEntry[] = []
    for (const entry of this.#pendingFrom(firstId, filter.consumer)) {
      if (entries.length >= count || entry.id > lastId) break
      if (entry.deliveredAtMs <= deliveredByMs) entries.push(entry)
    }
    return entries
  }

  putPending({ id, consumer, deliveredAtMs, deliveries }: PendingEntry): void {
    const previousOwner = this.#pending.put([
      this.name,
      id,
      consumer,
      deliveredAtMs,
      deliveries
    ])?.[2]
    if (previousOwner === consumer) return
    if (previousOwner !== undefined) this.#owners.delete([this.name, previousOwner, id])
    this.#owners.put([this.name, consumer, id])
  }

  deletePending(id: StreamId): boolean {
    const owner = this.#pending.delete([this.name, id])?.[2]
    if (owner !== undefined) this.#owners.delete([this.name, owner, id])
    return owner !== undefined
  }

  *#pendingFrom(firstId: StreamId, consumer: Name | undefined): Generator<PendingEntry> {
    if (consumer === undefined) {
      for (const row of this.#pending.from(this.#pending.lowerBound([this.name, firstId]))) {
        if (row[0] !== this.name) return
        yield toPendingEntry(row)
      }
      return
    }
    const start = this.#owners.lowerBound([this.name, consumer, firstId])
    for (const [group, owner, id] of this.#owners.from(start)) {
      if (group !== this.name || owner !== consumer) return
      yield this.pending(id) as PendingEntry
    }
  }
}

/** Returns the positions of the items that begin with `prefix`. */
function spanOf(tree: Tree<Tuple>, prefix: Tuple): [start: number, end: number] {
  return [tree.lowerBound(prefix), tree.upperBound(prefix)]
}

function toConsumer([, name, seenAtMs, activeAtMs]: ConsumerRow): Consumer {
  return { name, seenAtMs, activeAtMs }
}

function toPendingEntry([, id, consumer, deliveredAtMs, deliveries]: PendingRow): PendingEntry {
  return { id, consumer, deliveredAtMs, deliveries }
}
