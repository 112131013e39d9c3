import { COUNTER, integerIn } from '../base/protocol/attributes.ts'
import { utf8 } from '../base/protocol/bytes.ts'
import { CODES, errorOf, failure } from '../base/protocol/errors.ts'
import type { ReadRecord } from '../base/protocol/read.ts'
import { nameOfKey, type TransactionStep } from './operations/transaction-steps.ts'

type Write = Extract<TransactionStep, { type: 'put' | 'delete' | 'increment' }>

interface PendingWrite {
  /** The combined effect of all writes to the key. */
  readonly write: Write
  /**
   * The steps that the commit sends. An increment after a put or delete stays a separate step,
   * because only an increment marks the record as a counter.
   */
  readonly steps: readonly Write[]
}

/** Computes the record that a key would have after the buffered writes. */
export interface PendingValue {
  /** True after a put or delete, when the stored record need not be read. */
  readonly replacesStored: boolean
  /** Returns `stored` with the buffered writes applied. Throws not_a_number. */
  applyTo(stored: ReadRecord | undefined): ReadRecord | undefined
}

export class PendingWrites {
  readonly #byName = new Map<string, PendingWrite>()

  put(key: Uint8Array, value: Uint8Array, ttlMs: number | undefined): void {
    this.#set({ type: 'put', key, value, ...(ttlMs === undefined ? {} : { ttlMs }) })
  }

  delete(key: Uint8Array): void {
    this.#set({ type: 'delete', key })
  }

  /** Throws not_a_number. */
  increment(key: Uint8Array, by: number): void {
    const before = this.#byName.get(nameOfKey(key))?.write
    switch (before?.type) {
      case 'put':
        this.#set({ ...before, value: addToCounter(before, by) }, [
          before,
          { type: 'increment', key, by }
        ])
        return
      case 'delete': {
        const value = addToCounter(undefined, by)
        this.#set({ type: 'put', key, value }, [before, { type: 'increment', key, by }])
        return
      }
      case 'increment':
        this.#set({ type: 'increment', key, by: checkSafeInteger(before.by + by) })
        return
      default:
        this.#set({ type: 'increment', key, by })
    }
  }

  /**
   * Returns the effect of the writes to `key` that are buffered so far, or undefined if there are
   * none.
   */
  get(key: Uint8Array): PendingValue | undefined {
    const pending = this.#byName.get(nameOfKey(key))
    if (pending === undefined) return undefined
    const { write, steps } = pending
    switch (write.type) {
      case 'put': {
        const { value, ttlMs } = write
        const expiry = ttlMs === undefined ? {} : { expiresInMs: ttlMs }
        const attributes = steps.length === 1 ? {} : { attributes: COUNTER }
        return {
          replacesStored: true,
          applyTo: () => ({ value, revision: 0, ...expiry, ...attributes })
        }
      }
      case 'delete':
        return { replacesStored: true, applyTo: () => undefined }
      default:
        return {
          replacesStored: false,
          applyTo: (stored) => {
            const value = addToCounter(stored, write.by)
            return { ...stored, value, revision: 0, attributes: COUNTER }
          }
        }
    }
  }

  all(): readonly Write[] {
    return Array.from(this.#byName.values(), ({ write }) => write)
  }

  get steps(): readonly Write[] {
    return [...this.#byName.values()].flatMap(({ steps }) => steps)
  }

  #set(write: Write, steps: readonly Write[] = [write]): void {
    this.#byName.set(nameOfKey(write.key), { write, steps })
  }
}

function addToCounter(
  stored: Pick<ReadRecord, 'value' | 'attributes'> | undefined,
  by: number
): Uint8Array {
  const before = stored === undefined ? 0 : integerIn(stored)
  if (before === undefined) throw errorOf(failure('not_a_number', CODES.not_a_number.advice))
  return utf8(String(checkSafeInteger(before + by)))
}

function checkSafeInteger(value: number): number {
  if (Number.isSafeInteger(value)) return value
  throw errorOf(failure('not_a_number', CODES.not_a_number.advice))
}
