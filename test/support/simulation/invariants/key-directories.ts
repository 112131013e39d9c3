import type { KeyRange } from '../../../../src/base/platform/state-store.ts'
import { concatBytes } from '../../../../src/base/protocol/bytes.ts'
import type { GroupId } from '../../../../src/base/protocol/ids.ts'
import type { GroupCache } from '../../../../src/core/storage/cache/group-cache.ts'
import { subKeyOf } from '../../../../src/core/storage/layout/store-keys.ts'
import { keyText } from '../../../../src/core/storage/structures/key-text.ts'
import { WriteBackCache } from '../../../../src/core/storage/write-back-cache.ts'
import type { SimulatedNode } from '../../../../src/testing/simulation/node.ts'
import { Violation } from '../../../../src/testing/simulation/violation.ts'

/** A comparison that reads this many unflushed rows lets the next answer pass unchecked. */
const ROWS_PER_SKIPPED_ANSWER = 256

interface Answer {
  readonly groups: readonly GroupId[]
  readonly range: KeyRange
  /** As `next` in RangePage. */
  readonly bound: Uint8Array | undefined
  readonly rows: readonly { readonly group: GroupId; readonly key: Uint8Array }[]
}

/** A node's directories of keys answer with exactly the keys of its store and unflushed changes. */
export class KeyDirectoryInvariants {
  readonly #observed = new WeakSet<WriteBackCache>()
  readonly #hasDamage: () => boolean
  #skipsLeft = 0

  constructor(hasDamage: () => boolean) {
    this.#hasDamage = hasDamage
  }

  observe(node: SimulatedNode): void {
    const cache = node.server?.services.cache
    // The node may run a released version.
    if (!(cache instanceof WriteBackCache) || this.#observed.has(cache)) return
    this.#observed.add(cache)
    const readFirstKeys = cache.readFirstKeys.bind(cache)
    const readCachedRange = cache.readCachedRange.bind(cache)
    cache.readFirstKeys = (groups, query, done) =>
      readFirstKeys(groups, query, (keys) => {
        if (keys !== undefined) this.#compare(node, cache, { ...keys, groups, range: query.range })
        done(keys)
      })
    cache.readCachedRange = (group, options) => {
      const page = readCachedRange(group, options)
      if (page === undefined) return undefined
      const rows = page.entries.map(([key]) => ({ group, key }))
      this.#compare(node, cache, { groups: [group], range: options.range, bound: page.next, rows })
      return page
    }
  }

  #compare({ name, store }: SimulatedNode, cache: WriteBackCache, answer: Answer): void {
    if (this.#hasDamage() || this.#skipsLeft-- > 0) return
    this.#skipsLeft = 0
    const { range, bound } = answer
    const [gte, lt] = range.reverse
      ? [bound ?? range.gte, range.lt]
      : [range.gte, bound ?? range.lt]
    const [from, to] = [keyText(gte), keyText(lt)]
    for (const group of answer.groups) {
      const { prefix, unflushedSlots, isAbandoned } = cache.table(group) as GroupCache
      if (isAbandoned) continue
      const stored = store.all({ gte: concatBytes([prefix, gte]), lt: concatBytes([prefix, lt]) })
      const expected = new Set(stored.map(([key]) => keyText(subKeyOf(key))))
      for (const { key, value } of unflushedSlots) {
        const text = keyText(key)
        if (value === undefined) expected.delete(text)
        else if (text >= from && text < to) expected.add(text)
      }
      this.#skipsLeft += unflushedSlots.size / ROWS_PER_SKIPPED_ANSWER
      const listed = answer.rows.filter((row) => row.group === group).map(({ key }) => keyText(key))
      const [wrong] = expected.symmetricDifference(new Set(listed))
      if (wrong !== undefined)
        throw new Violation(
          `${name}: the directory of keys ${expected.has(wrong) ? 'lacks' : 'lists the absent'} ` +
            `row ${JSON.stringify(wrong)} of group ${group}`
        )
    }
    this.#skipsLeft = Math.floor(this.#skipsLeft)
  }
}
