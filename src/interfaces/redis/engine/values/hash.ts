import { shiftedExpiry } from '../../../../base/protocol/history/dates.ts'
import type { ByteString } from '../../../../client/redis/reply.ts'
import { Dictionary, type DictionaryEntry, hashOf, type ScanPage } from './dictionary.ts'
import type { ExpiryHeader } from './expiry-header.ts'
import type { PagedValue } from './paged-value.ts'
import { Tree } from './tree.ts'

type ByName = readonly [hash: number, name: ByteString, expiresAtMs: number]
type ByTime = readonly [expiresAtMs: number, name: ByteString]

/** The attribute with the time up to which stored fields count as absent; 0 if there are none. */
const EXPIRED_UP_TO = 1
/** Each field changes up to three pages. */
const RECLAIMED_FIELDS_MAX = 128

/**
 * A dictionary whose fields can expire. Two further trees hold the expiry times. A field expires
 * only through `expire`, which is a write, so no clock can bring it back. That deletes some of the
 * fields and hides the rest, so that a million can expire at once.
 */
export class Hash {
  readonly #value: PagedValue
  readonly #fields: Dictionary
  readonly #byName: Tree<ByName>
  readonly #byTime: Tree<ByTime>

  constructor(value: PagedValue) {
    this.#value = value
    this.#fields = new Dictionary(value)
    this.#byName = new Tree(value, 1, 2)
    this.#byTime = new Tree(value, 2, 2)
  }

  get size(): number {
    return this.#fields.size - this.#hiddenCount
  }

  /** Merely using a tree would add it to the stored value. */
  get hasExpiries(): boolean {
    return this.#value.treeCount > 2 && this.#byTime.size > 0
  }

  get expiredUpToMs(): number {
    return this.#hiddenUpTo === 0 ? 0 : this.#hiddenUpTo + this.#value.timeShiftMs
  }

  /** Unshifted, like the times in the trees. */
  get #hiddenUpTo(): number {
    return (this.#value.attribute(EXPIRED_UP_TO) ?? 0) as number
  }

  /** The fields by position. */
  get indexed(): { readonly size: number; at(position: number): DictionaryEntry } {
    if (this.#hiddenCount === 0) return this.#fields
    const entries = this.entries()
    return { size: entries.length, at: (position) => entries[position] as DictionaryEntry }
  }

  entries(): DictionaryEntry[] {
    const entries = this.#fields.entries()
    if (this.expiredUpToMs === 0) return entries
    const hidden = new Set(this.#byTime.slice(0, this.#hiddenCount).map(([, name]) => name))
    return entries.filter(([, name]) => !hidden.has(name))
  }

  scan(cursor: number, count: number): ScanPage<DictionaryEntry> {
    const page = this.#fields.scan(cursor, count)
    return { ...page, items: page.items.filter(([, name]) => !this.#isHidden(name)) }
  }

  get(name: ByteString): ByteString | undefined {
    return this.#isHidden(name) ? undefined : this.#fields.get(name)
  }

  has(name: ByteString): boolean {
    return this.get(name) !== undefined
  }

  /** Returns whether the field is new. */
  set(name: ByteString, value: ByteString, keepsExpiry = false): boolean {
    const wasHidden = this.#isHidden(name)
    if (wasHidden || !keepsExpiry) this.setExpiry(name, undefined)
    return this.#fields.set(name, value) || wasHidden
  }

  delete(name: ByteString): boolean {
    if (this.#isHidden(name)) return false
    this.setExpiry(name, undefined)
    return this.#fields.delete(name)
  }

  expiresAtMs(name: ByteString): number | undefined {
    const stored = this.hasExpiries ? this.#byName.get([hashOf(name), name])?.[2] : undefined
    return stored === undefined ? undefined : shiftedExpiry(stored, this.#value.timeShiftMs)
  }

  /** Requires: the field exists, and the time is after `expiredUpToMs`. */
  setExpiry(name: ByteString, expiresAtMs: number | undefined): void {
    const previous = this.hasExpiries ? this.#byName.delete([hashOf(name), name]) : undefined
    if (previous !== undefined) this.#byTime.delete([previous[2], name])
    // The shift is lost with the last expiry time, so no unshifted time may remain.
    if (previous !== undefined && this.#value.timeShiftMs !== 0) this.reclaim(0)
    if (expiresAtMs === undefined) return
    const stored = shiftedExpiry(expiresAtMs, -this.#value.timeShiftMs)
    this.#byName.put([hashOf(name), name, stored])
    this.#byTime.put([stored, name])
    // Delete faster than fields can be made to expire.
    this.reclaim(2)
  }

  /** Lets the fields expire that are due. */
  expire(nowMs: number): void {
    if (!this.#fields.isHashed) this.#value.setAttribute(0, 0)
    const upTo = Math.max(nowMs - this.#value.timeShiftMs, this.#hiddenUpTo)
    this.#value.setAttribute(EXPIRED_UP_TO, upTo)
    this.reclaim()
  }

  /** Deletes some of the hidden fields. */
  reclaim(count = RECLAIMED_FIELDS_MAX): void {
    if (this.expiredUpToMs === 0) return
    const hiddenCount = this.#hiddenCount
    for (const [, name] of this.#byTime.remove(0, Math.min(count, hiddenCount))) {
      this.#byName.delete([hashOf(name), name])
      this.#fields.delete(name)
    }
    if (hiddenCount <= count) this.#value.setAttribute(EXPIRED_UP_TO, 0)
  }

  /** Undefined if no field has an expiry time. */
  header(keyMs = Infinity): ExpiryHeader | undefined {
    if (!this.hasExpiries) return undefined
    const { size } = this.#byTime
    const hiddenCount = this.#hiddenCount
    const shiftMs = this.#value.timeShiftMs
    const timeAt = (position: number): number =>
      shiftedExpiry((this.#byTime.at(position) as ByTime)[0], shiftMs)
    return {
      nextMs: hiddenCount < size ? timeAt(hiddenCount) : Infinity,
      lastMs: size === this.#fields.size ? timeAt(size - 1) : Infinity,
      keyMs,
      hasBacklog: hiddenCount > 0,
      shiftMs
    }
  }

  get #hiddenCount(): number {
    return this.#hiddenUpTo === 0 ? 0 : this.#byTime.upperBound([this.#hiddenUpTo])
  }

  #isHidden(name: ByteString): boolean {
    const { expiredUpToMs } = this
    return expiredUpToMs > 0 && (this.expiresAtMs(name) ?? Infinity) <= expiredUpToMs
  }
}
