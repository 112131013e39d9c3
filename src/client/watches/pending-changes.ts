import type { Entry } from '../api/key-api.ts'
import type { MirrorChanges } from '../api/mirror-api.ts'

/** One key's state in a mirror, which is decoded when it is first read. Undefined if absent. */
type KeyState<V> = { readonly entry: Entry<V> } | undefined

/** What an iterator of a mirror has not delivered: one change per key, however slow its loop. */
export class PendingChanges<V> {
  /** `before` is the state that the loop has last seen. */
  readonly #byName = new Map<string, Record<'before' | 'after', KeyState<V>>>()

  add(name: string, previous: KeyState<V>, after: KeyState<V>): void {
    const { before } = this.#byName.get(name) ?? { before: previous }
    if (before === after) this.#byName.delete(name)
    else this.#byName.set(name, { before, after })
  }

  take(): MirrorChanges<V> | undefined {
    if (this.#byName.size === 0) return undefined
    const changes = new Map(Array.from(this.#byName, ([name, { after }]) => [name, after?.entry]))
    this.#byName.clear()
    return changes
  }
}
