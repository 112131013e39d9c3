import type { KeyChange } from '../../../base/protocol/keys/record.ts'
import {
  prefixOfSection,
  SECTIONS,
  type Section,
  sectionOfKey
} from '../../../base/protocol/redis/databases.ts'
import { toByteString, toBytes } from '../../../client/redis/byte-string.ts'
import type { Query } from '../../../client/redis/messages.ts'
import { NEW_KEYS, type NewKeysPage } from '../../../client/redis/new-keys.ts'
import type { ByteString } from '../../../client/redis/reply.ts'
import { isObstacle, type ReadView } from '../../../core/replication/partition/read-view.ts'
import type { Replica } from '../../../core/replication/replica.ts'
import { ok, type Responder } from '../../../core/replication/replies.ts'
import { changedKey, unlessExpired } from '../../../core/state/keys/keys.ts'

type NewKeysQuery = Extract<Query, { readonly type: 'new-keys' }>

/** Some or all of the keys that a section has. It is valid for one flush and one term. */
interface Written {
  readonly floor: number
  readonly term: number
  readonly keys: Set<ByteString>
  bytes: number
}

/** For each section of a partition. That is about 10,000 short keys. */
const BYTES_MAX = 512 * 1024
const KEY_OVERHEAD_BYTES = 32
const PAGE_KEYS_MAX = 1_024

/**
 * Remembers the keys that are written between a flush and the end of its sweep. A scan would have
 * to read all flushed rows to find them. The section's count shows whether these are all its keys.
 */
export class NewKeys {
  readonly #written = new Map<Replica, Map<Section, Written>>()

  onChange(replica: Replica, change: KeyChange): void {
    const { flushed } = replica.state.databases
    if (flushed.isEmpty) return
    const key = changedKey(change)
    const section = sectionOfKey(key) ?? -1
    const floor = flushed.floors.get(section)
    if (floor === undefined) return
    let written = this.#of(replica, section)
    if (written === undefined) {
      written = { floor, term: replica.term, keys: new Set(), bytes: 0 }
      this.#written.set(replica, (this.#written.get(replica) ?? new Map()).set(section, written))
    }
    const { keys } = written
    const { size } = keys
    if (change.record === undefined || change.revision <= floor) keys.delete(toByteString(key))
    else if (written.bytes < BYTES_MAX) keys.add(toByteString(key))
    written.bytes += (keys.size - size) * (key.length + KEY_OVERHEAD_BYTES)
  }

  tick(): void {
    for (const replica of this.#written.keys()) {
      if (!replica.isLeader || replica.state.databases.flushed.isEmpty)
        this.#written.delete(replica)
    }
  }

  /** The answer includes all writes that were acknowledged before the query. */
  answer(replica: Replica, query: NewKeysQuery, responder: Responder): void {
    replica.leaderReads.confirmResolved(responder, (view) =>
      responder.respond(ok(0, NEW_KEYS.encode(this.#page(replica, view, query))))
    )
  }

  #of(replica: Replica, section: Section): Written | undefined {
    const written = this.#written.get(replica)?.get(section)
    const floor = replica.state.databases.flushed.floors.get(section)
    return written?.term === replica.term && written.floor === floor ? written : undefined
  }

  /** All keys under the prefix with which `start` begins, if they are known. */
  #allKeys(replica: Replica, start: ByteString): ByteString[] | undefined {
    const { databases, keyCount } = replica.state
    if (keyCount === 0) return []
    const { counts } = databases
    if (counts === undefined) return undefined
    const all: ByteString[][] = []
    for (let section = 0; section < SECTIONS; section++) {
      const count = counts.get(section)?.keys ?? 0
      if (count === 0 || !start.startsWith(toByteString(prefixOfSection(section)))) continue
      const keys = this.#of(replica, section)?.keys
      if (keys?.size !== count) return undefined
      all.push([...keys])
    }
    return all.flat()
  }

  #page(
    replica: Replica,
    view: ReadView,
    { start, end, limit }: NewKeysQuery
  ): NewKeysPage | undefined {
    const sorted = this.#allKeys(replica, start)
      ?.filter((key) => key >= start && key < end)
      .sort()
    if (sorted === undefined) return undefined
    const count = Math.min(limit, PAGE_KEYS_MAX)
    const now = replica.clock.peek()
    const keys: ByteString[] = []
    for (const key of sorted.slice(0, count)) {
      const read = view.get(toBytes(key))
      // An intent that is left had not committed when the query arrived.
      const record = isObstacle(read) && read.type === 'intent' ? read.old : read
      if (isObstacle(record)) return undefined
      if (record === undefined) continue
      // A scan commits this expiry before it omits the key.
      if (unlessExpired(record, now) === undefined) return undefined
      keys.push(key)
    }
    return { keys, next: sorted[count] }
  }
}
