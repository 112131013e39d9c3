import type { Coroutine } from '../../../base/platform/coroutine.ts'
import type { KeyRange } from '../../../base/platform/state-store.ts'
import { sum } from '../../../base/platform/sum.ts'
import { concatBytes } from '../../../base/protocol/bytes.ts'
import { type Cause, causeOfKey, isSameCause } from '../../../base/protocol/inspection/causes.ts'
import { HASH_BYTES } from '../../../base/protocol/keys/record.ts'
import { keyAfter } from '../../../base/protocol/reads/scan.ts'
import type { Replica } from '../../../core/replication/replica.ts'
import { hasShortHeader } from '../../../core/state/keys/keys.ts'
import { ALL_PAGES_SPAN, ownerRowOf } from '../../../core/state/redis/pages.ts'
import { dataSpan, keyText, PAGE_PREFIX, userKeyOf } from '../../../core/state/rows/row-keys.ts'
import type { RangePage } from '../../../core/storage/cache/range-read.ts'
import type { StoreReader } from './store-reader.ts'

const SPLITS_MAX = 40
/** The store's estimate omits recent writes, so a span counts at least as its first rows. */
const COUNTED_ROWS = 128
/** A cause must have this part of the partition. */
const SHARE_MIN = 0.4

/** Neighbouring rows. They have a cause if the first and the last have the same one. */
interface Span {
  readonly first: Uint8Array
  readonly last: Uint8Array
  readonly bytes: number
  readonly cause: Cause | undefined
}

/**
 * Finds what takes most of a partition's space. It halves the largest span of mixed rows again and
 * again, so its cost does not grow with the partition.
 */
export class SizeCauseSearch {
  readonly #reader: StoreReader
  readonly #replica: Replica
  readonly #spans = new Set<Span>()

  constructor(reader: StoreReader, replica: Replica) {
    this.#reader = reader
    this.#replica = replica
  }

  *run(): Coroutine<Cause | undefined> {
    const [gte, lt] = dataSpan({ start: new Uint8Array(0), end: undefined })
    yield* this.#add({ gte, lt })
    yield* this.#add(ALL_PAGES_SPAN)
    for (let splits = 0; splits < SPLITS_MAX && this.#causeOf(2 / 3) === undefined; splits++) {
      const mixed = [...this.#spans].filter(({ cause }) => cause === undefined)
      const [span] = mixed.sort((a, b) => b.bytes - a.bytes)
      if (span === undefined) break
      this.#spans.delete(span)
      const middle = keyBetween(span.first, span.last)
      yield* this.#add({ gte: span.first, lt: middle })
      yield* this.#add({ gte: middle, lt: keyAfter(span.last) })
    }
    return this.#causeOf(SHARE_MIN)
  }

  /** The largest cause, if it has `share` of the bytes. */
  #causeOf(share: number): Cause | undefined {
    const bytesOf = (spans: readonly Span[]): number => sum(spans.map(({ bytes }) => bytes))
    const known = [...this.#spans].filter(({ cause }) => cause !== undefined)
    const byCause = Map.groupBy(known, ({ cause }) => JSON.stringify(cause))
    const [largest = []] = [...byCause.values()].sort((a, b) => bytesOf(b) - bytesOf(a))
    return bytesOf(largest) >= share * bytesOf([...this.#spans]) ? largest[0]?.cause : undefined
  }

  *#add(range: KeyRange): Coroutine {
    const heads = { ...range, isHeadEnough: hasShortHeader }
    const rows = yield* this.#read(heads, COUNTED_ROWS)
    const first = rows[0]?.[0].slice()
    const last = (yield* this.#read({ ...heads, reverse: true }, 1))[0]?.[0].slice()
    if (first === undefined || last === undefined) return
    const stored = yield* this.#reader.estimateBytes(this.#replica, range)
    const bytes = Math.max(stored, sum(rows.map(([key, value]) => key.length + value.length)))
    const cause = yield* this.#causeOfRow(first)
    const isPure = isSameCause(cause, yield* this.#causeOfRow(last))
    this.#spans.add({ first, last, bytes, cause: isPure ? cause : undefined })
  }

  /** The pages of a deleted Redis value have no cause. */
  *#causeOfRow(rowKey: Uint8Array): Coroutine<Cause | undefined> {
    if (rowKey[0] !== PAGE_PREFIX[0]) return causeOfKey(keyText(userKeyOf(rowKey)))
    const gte = ownerRowOf(rowKey)
    const [owner] = yield* this.#read({ gte, lt: keyAfter(gte) }, 1)
    return owner && causeOfKey(keyText(owner[1].subarray(HASH_BYTES)))
  }

  *#read(range: KeyRange, limit: number): Coroutine<RangePage['entries']> {
    return (yield* this.#reader.read(this.#replica, { range, limit, isOnlyPage: true })).entries
  }
}

/** A key above `first` and at most `last`, if those differ. */
function keyBetween(first: Uint8Array, last: Uint8Array): Uint8Array {
  const at = last.findIndex((byte, i) => byte !== first[i])
  if (at < 0) return last
  const middle = Math.ceil(((first[at] ?? 0) + (last[at] as number)) / 2)
  return concatBytes([last.subarray(0, at), Uint8Array.of(middle)])
}
