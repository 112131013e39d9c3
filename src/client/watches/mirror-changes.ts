import type { Entry } from '../api/key-api.ts'
import type { MirrorChanges } from '../api/mirror-api.ts'
import { rejectionWith } from '../calls/callers.ts'

type Result<V> = IteratorResult<MirrorChanges<V>, undefined>

const DONE = { done: true, value: undefined } as const

/** One key's state in a mirror. It is decoded when it is first read. */
export interface MirroredKey<V> {
  readonly entry: Entry<V>
}

/**
 * The iterator returned by `changes`. It holds at most one change per key, however slow its loop.
 */
export class ChangeIterator<V> implements AsyncIterableIterator<MirrorChanges<V>, undefined> {
  /** `before` is the state that the reader has last seen. */
  readonly #pending = new Map<string, Record<'before' | 'after', MirroredKey<V> | undefined>>()
  readonly #readers: PromiseWithResolvers<Result<V>>[] = []
  readonly #onEnd: () => void
  #isEnded = false
  #error: { readonly reason: unknown } | undefined

  constructor(onEnd: () => void) {
    this.#onEnd = onEnd
  }

  [Symbol.asyncIterator](): this {
    return this
  }

  next(): Promise<Result<V>> {
    const reader = Promise.withResolvers<Result<V>>()
    this.#readers.push(reader)
    this.deliver()
    return reader.promise
  }

  return(): Promise<Result<V>> {
    this.end(undefined)
    return Promise.resolve(DONE)
  }

  add(name: string, previous: MirroredKey<V> | undefined, after: MirroredKey<V> | undefined): void {
    const { before } = this.#pending.get(name) ?? { before: previous }
    if (before === after) this.#pending.delete(name)
    else this.#pending.set(name, { before, after })
  }

  /** Call it only between transactions. */
  deliver(): void {
    if (this.#isEnded) {
      if (this.#error !== undefined && this.#readers.length > 0) {
        this.#readers.shift()?.resolve(rejectionWith(this.#error.reason))
        this.#error = undefined
      }
      for (const reader of this.#readers.splice(0)) reader.resolve(DONE)
    } else if (this.#pending.size > 0) this.#readers.shift()?.resolve(this.#takePending())
  }

  end(error: { readonly reason: unknown } | undefined): void {
    this.#isEnded = true
    this.#error = error
    this.#pending.clear()
    this.#onEnd()
    this.deliver()
  }

  #takePending(): Result<V> {
    const value = new Map<string, Entry<V> | undefined>()
    for (const [name, { after }] of this.#pending) value.set(name, after?.entry)
    this.#pending.clear()
    return { done: false, value }
  }
}
