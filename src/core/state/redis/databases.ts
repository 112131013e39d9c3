import { compareBytes, equalBytes } from '../../../base/protocol/bytes.ts'
import {
  boolean,
  bytes,
  converted,
  copied,
  count,
  extensible,
  type Layout,
  list,
  pair,
  type ValueOf,
  varint
} from '../../../base/protocol/encoding/layout.ts'
import { struct } from '../../../base/protocol/encoding/struct.ts'
import { type KeySpan, spanOfPrefix } from '../../../base/protocol/reads/scan.ts'
import {
  hasExpiryHeader,
  prefixOfSection,
  SECTION_ROOTS,
  SECTIONS,
  type Section,
  type SweepSections,
  sectionOfKey
} from '../../../base/protocol/redis/databases.ts'

export interface KeyCount {
  keys: number
  /** The number of keys with a TTL, and the sum of their expiry times. */
  expiring: number
  expirySum: bigint
  /** Whether a hash has had expiring fields since the section was last empty. */
  hasExpiringFields: boolean
}

/** A pass has yet to visit the keys from `cursor` on whose revisions are at most `floor`. */
export type Pass = ValueOf<typeof PASS>
const PASS = struct({ floor: varint, cursor: copied(bytes()) })

/** Makes the partition count its keys again. `floor` is its counter. */
export function withoutCounts(
  saved: SavedDatabases | undefined,
  floor: number
): SavedDatabases | undefined {
  const passes = SECTION_ROOTS.map((cursor, at) => [SECTIONS + at, { floor, cursor }] as const)
  return saved && { ...saved, counts: new Map(), passes: new Map([...saved.passes, ...passes]) }
}

interface Version {
  readonly revision: number
  readonly expiresAt?: number | undefined
}

interface NewVersion extends Version {
  readonly value: Uint8Array
  readonly attributes?: { readonly pageSet?: string | undefined } | undefined
}

export interface FlushRecorder {
  readonly isRecording: boolean
  recordFlush(section: Section, before: number | undefined, after: number | undefined): void
}

const LOW_BITS = 48n
const noKeys = (): KeyCount => ({ keys: 0, expiring: 0, expirySum: 0n, hasExpiringFields: false })

/** Tells which stored records have been flushed. It never changes, so a long read can keep it. */
export class FlushedKeys {
  readonly floors: ReadonlyMap<Section, number>

  constructor(floors: ReadonlyMap<Section, number> = new Map()) {
    this.floors = floors
  }

  get isEmpty(): boolean {
    return this.floors.size === 0
  }

  has(key: Uint8Array, revision: number): boolean {
    return revision <= this.floorOf(key)
  }

  /** The revision of the flush that covers the key, or -1. */
  floorOf(key: Uint8Array): number {
    return this.isEmpty ? -1 : (this.floors.get(sectionOfKey(key) ?? -1) ?? -1)
  }
}

/**
 * Counts and flushes the Redis keys of one partition, in constant time. Both leave work to a pass
 * over the older keys, which the leader drives through the log:
 * - A flush only records its revision, up to which the keys of a section count as absent. The pass
 *   with the number of the section deletes them.
 * - Counting begins with the first entry of cluster version 3. Two passes, numbered from SECTIONS
 *   on, add the keys that were stored by then.
 */
export class RedisDatabases {
  flushed = new FlushedKeys()
  /** Grows with each flush, which reports no changes yet. It is not stored. */
  flushCount = 0
  /** The number of keys that have expired since counting began. */
  expiredCount: number
  readonly #counts: Map<Section, KeyCount>
  readonly #passes: Map<number, Pass>
  readonly #history: FlushRecorder
  #hasBegun: boolean

  constructor(saved: SavedDatabases | undefined, history: FlushRecorder) {
    this.#history = history
    this.#hasBegun = saved !== undefined
    this.expiredCount = saved?.expiredCount ?? 0
    this.#counts = new Map(Array.from(saved?.counts ?? [], ([at, count]) => [at, { ...count }]))
    this.#passes = new Map(saved?.passes)
    this.#updateFlushed()
  }

  /** Undefined before counting has begun. */
  get saved(): SavedDatabases | undefined {
    if (!this.#hasBegun) return undefined
    return { expiredCount: this.expiredCount, counts: this.#counts, passes: this.#passes }
  }

  get hasBegun(): boolean {
    return this.#hasBegun
  }

  get passes(): ReadonlyMap<number, Pass> {
    return this.#passes
  }

  /** Undefined while keys remain to be counted. It includes expired keys until their sweep. */
  get counts(): ReadonlyMap<Section, Readonly<KeyCount>> | undefined {
    return this.#hasBegun && this.#passes.size === this.flushed.floors.size
      ? this.#counts
      : undefined
  }

  get sectionsWithExpiringFields(): readonly Section[] {
    if (this.#counts.size === 0) return []
    return [...this.#counts].filter(([, count]) => count.hasExpiringFields).map(([at]) => at)
  }

  /** `floor` is the group's counter. */
  begin(floor: number, hasKeys: boolean): void {
    if (this.#hasBegun) return
    this.#hasBegun = true
    if (!hasKeys) return
    for (const [at, cursor] of SECTION_ROOTS.entries())
      this.#passes.set(SECTIONS + at, { floor, cursor })
  }

  onChange(
    key: Uint8Array,
    before: Version | undefined,
    after: NewVersion | undefined,
    isExpired: boolean
  ): void {
    const section = this.#hasBegun ? sectionOfKey(key) : undefined
    if (section === undefined) return
    if (isExpired) this.expiredCount++
    if (after !== undefined && this.#isCounted(section, key, after)) this.#add(section, after, 1)
    if (before !== undefined && this.#isCounted(section, key, before))
      this.#add(section, before, -1)
    if (after?.attributes?.pageSet === undefined || !hasExpiryHeader(after.value)) return
    const count = this.#counts.get(section)
    if (count !== undefined) count.hasExpiringFields = true
  }

  /** The counts lack the intents, whose transaction may already have been acknowledged. */
  flush(sections: readonly Section[], floor: number, hasIntents: (span: KeySpan) => boolean): void {
    const { counts } = this
    for (const section of sections) {
      const prefix = prefixOfSection(section)
      if (counts?.has(section) === false && !hasIntents(spanOfPrefix(prefix))) continue
      this.flushCount++
      this.#counts.delete(section)
      this.#recordFloor(section, floor)
      this.#passes.set(section, { floor, cursor: prefix })
    }
    this.#updateFlushed()
  }

  /** `visit` deletes a flushed key, and returns the record of any other. */
  sweep(step: SweepSections, visit: (key: Uint8Array) => Version | undefined): void {
    const { pass, floor, next } = step
    const current = this.#passes.get(pass)
    if (current?.floor !== floor || !equalBytes(current.cursor, step.cursor)) return
    for (const key of step.keys) {
      const record = visit(key)
      if (pass < SECTIONS || record === undefined || record.revision > floor) continue
      const section = sectionOfKey(key)
      if (section !== undefined) this.#add(section, record, 1)
    }
    if (next === undefined && pass < SECTIONS) this.#recordFloor(pass, undefined)
    if (next === undefined) this.#passes.delete(pass)
    else this.#passes.set(pass, { floor, cursor: new Uint8Array(next) })
    this.#updateFlushed()
  }

  #recordFloor(section: Section, floor: number | undefined): void {
    if (this.#history.isRecording)
      this.#history.recordFlush(section, this.#passes.get(section)?.floor, floor)
  }

  #isCounted(section: Section, key: Uint8Array, { revision }: Version): boolean {
    if (this.#passes.size === 0) return true
    if (revision <= (this.flushed.floors.get(section) ?? -1)) return false
    const pass = this.#passes.get(SECTIONS + SECTION_ROOTS.findIndex(([first]) => first === key[0]))
    return pass === undefined || revision > pass.floor || compareBytes(key, pass.cursor) < 0
  }

  #add(section: Section, { expiresAt }: Version, sign: 1 | -1): void {
    const count = this.#counts.getOrInsertComputed(section, noKeys)
    count.keys += sign
    if (count.keys === 0) this.#counts.delete(section)
    if (expiresAt === undefined) return
    count.expiring += sign
    count.expirySum += BigInt(sign * expiresAt)
  }

  #updateFlushed(): void {
    const flushes = [...this.#passes].filter(([pass]) => pass < SECTIONS)
    this.flushed = new FlushedKeys(new Map(flushes.map(([pass, { floor }]) => [pass, floor])))
  }
}

export const prefixOfPass = (pass: number): Uint8Array =>
  SECTION_ROOTS[pass - SECTIONS] ?? prefixOfSection(pass)

/** Its keys are below `size`. They are sorted, so that equal states have equal bytes. */
const sortedMap = <T>(size: number, value: Layout<T>) =>
  converted(
    list(size, pair(count(size - 1), value)),
    (entries): ReadonlyMap<number, T> => new Map(entries),
    (map) => [...map].sort(([a], [b]) => a - b)
  )

const EXPIRY_SUM = converted(
  pair(varint, varint),
  ([high, low]) => (BigInt(high) << LOW_BITS) + BigInt(low),
  (sum) => [Number(sum >> LOW_BITS), Number(sum % (1n << LOW_BITS))] as const
)
const KEY_COUNT: Layout<KeyCount> = struct({
  keys: varint,
  expiring: varint,
  expirySum: EXPIRY_SUM,
  hasExpiringFields: boolean
})

export type SavedDatabases = ValueOf<typeof SAVED_DATABASES>
export const SAVED_DATABASES = struct({
  expiredCount: varint,
  counts: sortedMap(SECTIONS, KEY_COUNT),
  passes: sortedMap(SECTIONS + SECTION_ROOTS.length, PASS)
})

export const FLUSHED_KEYS = extensible(
  converted(
    sortedMap(SECTIONS, varint),
    (floors) => new FlushedKeys(floors),
    ({ floors }) => floors
  )
)
