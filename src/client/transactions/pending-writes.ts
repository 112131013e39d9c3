import { utf8 } from '../../base/protocol/bytes.ts'
import { errorOf, failureAt, invalid } from '../../base/protocol/errors.ts'
import { COUNTER, integerIn } from '../../base/protocol/keys/attributes.ts'
import {
  type DataOperation,
  hasBounds,
  type Increment,
  keepsTtl,
  type PutExpiry
} from '../../base/protocol/keys/operation.ts'
import type { ReadRecord } from '../../base/protocol/reads/read.ts'
import type { KeySpan } from '../../base/protocol/reads/scan.ts'
import { isWithin } from '../../base/protocol/reads/watch.ts'
import { nameOfKey } from '../operations/transactions/transaction-steps.ts'

type Write = DataOperation

interface PendingWrite {
  /** The combined effect of all writes on the value, or a touch if there are only touches. */
  readonly write: Write
  /**
   * The steps that the commit sends. An increment after a put or delete stays a separate step,
   * because only an increment marks the record as a counter. So does one with bounds, which the
   * commit checks against the value at that step.
   */
  readonly steps: Write[]
}

/** Computes the record that a key would have after the buffered writes. */
export interface PendingValue {
  /** True if the writes leave nothing of the stored record, so that it need not be read. */
  readonly replacesStored: boolean
  /** Returns `stored` with the buffered writes applied. Throws not_a_number. */
  applyTo(stored: ReadRecord | undefined): ReadRecord | undefined
}

export class PendingWrites {
  /** The key of each write so far, in order. */
  readonly journal: Uint8Array[] = []
  readonly #byName = new Map<string, PendingWrite>()
  /** The ranges of the clears that are still looking for their keys. */
  #clearing: readonly KeySpan[] = []

  put(key: Uint8Array, value: Uint8Array, expiry: PutExpiry): void {
    if (expiry.keepTtl) this.#refuseWhileClearing(key)
    const before = expiry.keepTtl && this.#byName.get(nameOfKey(key))?.write
    if (before?.type === 'put') this.#replace({ ...before, value })
    else this.#replace({ type: 'put', key, value, ...expiry })
  }

  delete(key: Uint8Array): void {
    this.#replace({ type: 'delete', key })
  }

  /** Deletes the keys that `find` returns, except those written meanwhile. Returns their number. */
  async clear(span: KeySpan, find: () => Promise<readonly Uint8Array[]>): Promise<number> {
    const earlierWrites = this.journal.length
    this.#clearing = [...this.#clearing, span]
    try {
      const found = await find()
      const spared = new Set(this.journal.slice(earlierWrites).map(nameOfKey))
      const keys = found.filter((key) => !spared.has(nameOfKey(key)))
      for (const key of keys) this.delete(key)
      return keys.length
    } finally {
      this.#clearing = this.#clearing.filter((other) => other !== span)
    }
  }

  /** Throws not_a_number. */
  increment(increment: Increment): void {
    this.#refuseWhileClearing(increment.key)
    const name = nameOfKey(increment.key)
    const { write: before, steps = [] } = this.#byName.get(name) ?? {}
    const write = before === undefined ? increment : combine(before, increment)
    const last = steps.at(-1)
    if (last?.type !== 'increment' || hasBounds(last) || hasBounds(increment)) steps.push(increment)
    else steps[steps.length - 1] = combine(last, increment)
    this.#set(name, { write, steps })
  }

  touch(touch: Write & { readonly type: 'touch' }): void {
    const { key, ttlMs } = touch
    this.#refuseWhileClearing(key)
    const name = nameOfKey(key)
    const { write: before = touch, steps = [] } = this.#byName.get(name) ?? {}
    const write =
      before.type === 'put' && !before.keepTtl
        ? { type: before.type, key, value: before.value, ...(ttlMs && { ttlMs }) }
        : before
    const last = steps.at(-1)
    if (last?.type === 'put' && !last.keepTtl) return this.#replace(write)
    if (last?.type === 'touch') steps.pop()
    steps.push(touch)
    this.#set(name, { write, steps })
  }

  /** Adds the writes of `later`. Throws not_a_number, and then adds none. */
  append(later: PendingWrites): void {
    const merged = new PendingWrites()
    merged.#clearing = this.#clearing
    for (const name of later.#byName.keys()) {
      const own = this.#byName.get(name)
      if (own !== undefined) merged.#set(name, { write: own.write, steps: [...own.steps] })
    }
    for (const step of later.steps) {
      if (step.type === 'put') merged.put(step.key, step.value, step)
      else if (step.type === 'delete') merged.delete(step.key)
      else if (step.type === 'touch') merged.touch(step)
      else merged.increment(step)
    }
    for (const [name, pending] of merged.#byName) this.#set(name, pending)
  }

  /**
   * Returns the effect of the writes to `key` that are buffered so far, or undefined if there are
   * none.
   */
  get(key: Uint8Array): PendingValue | undefined {
    const pending = this.size > 0 ? this.#byName.get(nameOfKey(key)) : undefined
    if (pending === undefined) return undefined
    const { write, steps } = pending
    if (write.type === 'delete') return { replacesStored: true, applyTo: () => undefined }
    const replacesStored = write.type === 'put' && !write.keepTtl
    const ttlSetter = replacesStored ? write : steps.findLast((step) => step.type === 'touch')
    // Otherwise a stored key keeps its TTL, and a new one gets that of the step that creates it.
    const expiresInMs = ttlSetter ? ttlSetter.ttlMs : createdTtlOf(steps)
    const isCounter = steps.findLast(({ type }) => type !== 'touch')?.type === 'increment'
    return {
      replacesStored,
      applyTo: (stored) => {
        const content = contentAfter(write, stored)
        if (content === undefined) return undefined
        const attributes = isCounter ? COUNTER : content.attributes
        const left = ttlSetter || stored === undefined ? expiresInMs : stored.expiresInMs
        return {
          value: content.value,
          revision: 0,
          ...(left !== undefined && { expiresInMs: left }),
          ...(attributes && { attributes })
        }
      }
    }
  }

  has(key: Uint8Array): boolean {
    return this.#byName.has(nameOfKey(key))
  }

  get size(): number {
    return this.#byName.size
  }

  all(): readonly Write[] {
    return Array.from(this.#byName.values(), ({ write }) => write)
  }

  get steps(): readonly Write[] {
    return [...this.#byName.values()].flatMap(({ steps }) => steps)
  }

  /** A write that builds on the old record would keep a part of what the clear is to delete. */
  #refuseWhileClearing(key: Uint8Array): void {
    if (!this.#clearing.some((span) => isWithin(key, span))) return
    throw invalid('await tx.clear before an increment, a touch or a put with keepTtl in its range')
  }

  #set(name: string, pending: PendingWrite): void {
    this.#byName.set(name, pending)
    this.journal.push(pending.write.key)
  }

  /** Drops the earlier steps of the key, except those that can fail or that `write` depends on. */
  #replace(write: Write): void {
    const name = nameOfKey(write.key)
    const steps = this.#byName.get(name)?.steps ?? []
    const last = steps.at(-1)
    if (!keepsTtl(write)) steps.length = steps.findLastIndex(canFail) + 1
    else if (last?.type === 'put') steps.pop()
    // The first step may create the key, and give it its TTL.
    else if (last?.type === 'increment')
      steps.length = Math.max(1, steps.findLastIndex(canFail) + 1)
    steps.push(write)
    this.#set(name, { write, steps })
  }
}

/** An increment can cross its bounds. A touch, or a put with `keepTtl`, can find no key. */
function canFail(step: Write, i: number, steps: readonly Write[]): boolean {
  if (step.type === 'increment') return hasBounds(step)
  if (step.type === 'touch') return true
  return keepsTtl(step) && (i === 0 || steps[i - 1]?.type === 'delete')
}

const createdTtlOf = ([first]: readonly Write[]): number | undefined =>
  first?.type === 'increment' ? first.ttlMs : undefined

/** The effect of `before` and then `increment`, whatever the bounds. Throws not_a_number. */
function combine(before: Write, increment: Increment): Write {
  const { key, by, ttlMs } = increment
  switch (before.type) {
    case 'put':
      return { ...before, value: addToCounter(before, increment) }
    case 'delete': {
      const expiry = ttlMs === undefined ? {} : { ttlMs }
      return { type: 'put', key, value: addToCounter(undefined, increment), ...expiry }
    }
    case 'increment':
      return { ...before, by: checkSum(key, before.by + by) }
    case 'touch':
      return increment
  }
}

type Content = Pick<ReadRecord, 'value' | 'attributes'>

/** Throws not_a_number. */
function contentAfter(write: Write, stored: Content | undefined): Content | undefined {
  if (write.type === 'increment') return { value: addToCounter(stored, write) }
  return write.type === 'put' ? write : stored
}

function addToCounter(stored: Content | undefined, { key, by }: Increment): Uint8Array {
  const before = stored === undefined ? 0 : integerIn(stored)
  return utf8(String(checkSum(key, (before ?? Number.NaN) + by)))
}

function checkSum(key: Uint8Array, sum: number): number {
  if (Number.isSafeInteger(sum)) return sum
  throw errorOf(failureAt(key, 'not_a_number'))
}
