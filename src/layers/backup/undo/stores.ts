import { startsWith, utf8, utf8Text } from '../../../base/protocol/bytes.ts'
import { invalid } from '../../../base/protocol/errors.ts'
import type { WatchedChange } from '../../../base/protocol/reads/watch.ts'
import { MARKER } from '../../../client/keys/claim-prefix.ts'
import { toByteString } from '../../../client/redis/byte-string.ts'
import { redisKeyOf } from '../../../client/redis/key-layout.ts'
import { isRedisBookkeeping } from '../../loading/redis-placements.ts'
import { prefixOfMarker } from '../../loading/restore-source.ts'
import { quoteKey } from '../../loading/selection.ts'
import { layerOf, TABLES_LAYER } from '../../loading/stores/layers.ts'
import {
  type Cluster,
  describeStore,
  type FoundStore,
  StoreFinder,
  storeAround
} from '../../loading/stores/locate.ts'

/**
 * What a key is to an undo. Index keys follow from their rows, and a definition is a key of a
 * table's catalogue.
 */
export type KeyRole =
  | { readonly type: 'plain' | 'index' | 'definition' }
  | { readonly type: 'row'; readonly store: string; readonly table: string }

const QUEUE = /queue\/\{[^{}]+\}\//
const ROW = /^r\/([^/]+)\//

/**
 * Finds the stores that the changes of an undo belong to. Only tables are supported. The keys of
 * the others also depend on each other across transactions, such as a file and its chunks. Methods
 * throw KeyMeshError for such a store.
 */
export class TableStores {
  readonly #finder = new StoreFinder()
  readonly #prefixes = new Map<string, Uint8Array>()

  add({ key, value, previous, attributes }: WatchedChange): void {
    const text = toByteString(key)
    const isPaged = (attributes ?? previous?.attributes)?.pageSet !== undefined
    if (isPaged || redisKeyOf(text) || isRedisBookkeeping(key))
      throw unsupported(`the Redis key ${quoteKey(key)}`)
    if (QUEUE.test(text)) throw unsupported(`the key ${quoteKey(key)} of a queue`)
    const content = value ?? previous?.value
    if (content === undefined) return
    this.#finder.add({ key, value: content })
    // The cluster no longer has the marker of a deleted store.
    const prefix = prefixOfMarker(key)
    const layer = prefix === undefined ? undefined : layerOf(utf8Text(content))
    if (prefix !== undefined && layer !== undefined) this.#accept({ prefix, layer })
  }

  /** Call after the last `add`, with the prefix of the selection. */
  async locate(cluster: Cluster, prefix: Uint8Array): Promise<void> {
    const around = await storeAround(cluster, prefix)
    if (around !== undefined) this.#accept(around)
    for (const store of await this.#finder.find(cluster)) this.#accept(store)
  }

  roleOf(key: Uint8Array): KeyRole {
    for (const [store, prefix] of this.#prefixes) {
      if (!startsWith(key, prefix)) continue
      const name = toByteString(key.subarray(prefix.length))
      const table = ROW.exec(name)?.[1]
      if (table !== undefined) return { type: 'row', store, table }
      if (name.startsWith('i/')) return { type: 'index' }
      if (name === MARKER || /^[cv]\//.test(name)) return { type: 'definition' }
    }
    return { type: 'plain' }
  }

  #accept(store: FoundStore): void {
    if (store.layer !== TABLES_LAYER) throw unsupported(describeStore(store))
    this.#prefixes.set(store.prefix, utf8(store.prefix))
  }
}

const unsupported = (what: string): Error =>
  invalid(
    `${what} was written in this time, but an undo reverts only plain keys and table rows. ` +
      'Nothing was changed; select others with --prefix or --table, or use "keymesh restore --at"'
  )
