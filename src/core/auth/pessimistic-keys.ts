import { LruMap } from '../../base/platform/lru-map.ts'
import { hex } from '../../base/protocol/ids.ts'
import type { Action, Need } from './permissions.ts'

const NAME_CHARACTERS_MAX = 256 * 1024
/** What an entry costs beyond its name. */
const ENTRY_CHARACTERS = 64
/** One read, and the commit. */
const REQUESTS_PER_LOCK = 2

/**
 * The keys and ranges of one connection's pessimistic locks. Its rate does not delay the
 * requests that these still need, because other writers wait for them.
 */
export class PessimisticKeys {
  readonly #requestsLeft = new LruMap<string, number>(
    NAME_CHARACTERS_MAX,
    (name) => ENTRY_CHARACTERS + name.length
  )

  onAcquire({ needs }: Action): void {
    for (const need of needs) this.#requestsLeft.set(nameOf(need), REQUESTS_PER_LOCK)
  }

  /** Counts a request, and returns whether any lock was waiting for it. */
  use({ needs }: Action): boolean {
    if (this.#requestsLeft.size === 0) return false
    const names = new Set(needs.map(nameOf).filter((name) => this.#requestsLeft.has(name)))
    for (const name of names) {
      const left = (this.#requestsLeft.get(name) ?? 0) - 1
      if (left > 0) this.#requestsLeft.set(name, left)
      else this.#requestsLeft.delete(name)
    }
    return names.size > 0
  }
}

function nameOf(need: Need): string {
  if ('key' in need) return hex(need.key)
  return 'span' in need ? `from ${hex(need.span.start)}` : need.permission
}
