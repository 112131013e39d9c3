import { JOB_KEYS } from '../../base/protocol/queue/jobs.ts'
import { dueTimeOf } from '../../layers/queue/job-id.ts'

// Keys are `keyText`.

export interface KeyPage {
  readonly keys: readonly string[]
  readonly next: string | undefined
}

/** A page must show the keys as they were when its read was created. */
export interface KeyRead {
  readonly start: string
  readonly end: string
  readonly limit: number
  /** The page may have more or fewer keys than `limit`. Returns whether to read on at once. */
  onPage(page: KeyPage): boolean
}

export interface CountedKey {
  readonly key: string
  /** That of the queue. */
  readonly prefix: string
  readonly kind: 'pending' | 'delay' | 'dead'
}

const PAGE_KEYS = 512
const COUNTED_KEY = /^(.*?queue\/\{[^{}]+\}\/)(pending|delay|dead)\//s

export function parseCountedKey(key: string): CountedKey | undefined {
  const [, prefix, kind] = COUNTED_KEY.exec(key) ?? []
  return prefix === undefined ? undefined : { key, prefix, kind: kind as CountedKey['kind'] }
}

/** The first key after all that begin with `folder`, which ends with a slash. */
export const endOfFolder = (folder: string): string => `${folder.slice(0, -1)}0`

/** Counts the jobs of one queue. It reads their keys once, and follows the changes behind it. */
export class JobCounter {
  readonly counts = { pending: 0, delay: 0, dead: 0 }
  /** When the first pending job was due. */
  firstDueAt: number | undefined
  readonly #prefix: string
  readonly #pendingPrefix: string
  /** `counts` covers the keys before this one, or all if it is undefined. */
  #cursor: string | undefined
  /** The changes that the page being read does not show. */
  #missed: (readonly [CountedKey, delta: number])[] | undefined
  /** No pending job precedes this key. Starting there skips the tombstones of completed jobs. */
  #floor: string | undefined
  #knowsFirst = false

  constructor(prefix: string) {
    this.#prefix = prefix
    this.#pendingPrefix = prefix + JOB_KEYS.pending
    this.#cursor = prefix
  }

  get isComplete(): boolean {
    return this.#cursor === undefined
  }

  get needsRead(): boolean {
    return !this.isComplete || (!this.#knowsFirst && this.#floor !== undefined)
  }

  /** `delta` is 1 for a key that was created, and -1 for one that was deleted. */
  onChange(changed: CountedKey, delta: number): void {
    if (this.#cursor === undefined || changed.key < this.#cursor) this.#count(changed, delta)
    else this.#missed?.push([changed, delta])
  }

  /** Call it only if `needsRead`, and after the previous read has ended. */
  nextRead(): KeyRead {
    const start = this.#cursor ?? this.#floor ?? this.#pendingPrefix
    const span = { start, end: endOfFolder(this.#pendingPrefix) }
    if (!this.isComplete) {
      this.#missed = []
      return { ...span, limit: PAGE_KEYS, onPage: (page) => this.#countPage(page) }
    }
    this.#floor = undefined
    this.#knowsFirst = true
    return { ...span, limit: 1, onPage: (page) => this.#onFirst(page) }
  }

  #countPage({ keys, next }: KeyPage): boolean {
    const missed = this.#missed ?? []
    this.#missed = undefined
    this.#cursor = next
    for (const counted of keys.map(parseCountedKey))
      if (counted?.prefix === this.#prefix) this.#count(counted, 1)
    for (const [changed, delta] of missed) this.onChange(changed, delta)
    return next !== undefined
  }

  #count({ key, kind }: CountedKey, delta: number): void {
    this.counts[kind] += delta
    if (kind !== 'pending') return
    if (delta < 0) this.#knowsFirst = false
    else if (this.counts.pending === 1 || key < (this.#floor ?? '')) this.#setFirst(key)
    this.#lowerFloor(key)
  }

  #onFirst({ keys: [first], next }: KeyPage): boolean {
    this.#lowerFloor(first ?? next)
    if (first !== undefined) this.#setFirst(first)
    // The page has ended among tombstones, or an earlier job has come meanwhile.
    if (this.#floor !== first) this.#knowsFirst = false
    return first === undefined && next !== undefined
  }

  #setFirst(key: string): void {
    this.firstDueAt = dueTimeOf(key.slice(this.#pendingPrefix.length))
  }

  #lowerFloor(key: string | undefined): void {
    if (this.#floor === undefined || (key !== undefined && key < this.#floor)) this.#floor = key
  }
}
