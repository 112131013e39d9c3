import { equalBytes, utf8, utf8Text } from '../../../base/protocol/bytes.ts'
import type { KeyMesh, Op } from '../../../client/api/api.ts'
import { MARKER } from '../../../client/keys/claim-prefix.ts'
import { bookmarkOf, MESSAGES, RETAINED, STARTS, SUBSCRIPTIONS, WILLS } from '../../aedes/layout.ts'
import { batched, itemsOf, mergeByKey } from '../../moments/merge.ts'
import type { Put } from '../restore-source.ts'
import {
  actionOf,
  type Counts,
  clusterTimeNow,
  type StoreJob,
  type StoreRestore
} from './store-restore.ts'

interface Item {
  /** The key within the store. */
  readonly key: Uint8Array
  readonly name: string
  readonly saved?: Put
}

const BATCH_KEYS = 128
const BATCH_BYTES = 1024 * 1024
const BOOKMARK = bookmarkOf(SUBSCRIPTIONS)
const QUEUED = /^(c\/\{[^}]*\}out\/)queued\//
const INCOMING = /^c\/\{[^}]*\}in\//

/** Retained messages, subscriptions and queued packets. */
const isData = (name: string): boolean =>
  name.startsWith(RETAINED) || name.startsWith(`${SUBSCRIPTIONS}/`) || QUEUED.test(name)

/**
 * Restores retained messages, subscriptions and queues. The other keys describe connections, and
 * their old values would do harm:
 *
 * - An old incoming packet id makes the broker drop a new QoS 2 message as a duplicate.
 * - An old start counter makes a broker reuse the names of queued packets, so it only ever rises.
 * - Old owners, sent packets and wills conflict with those of today's connections. They are
 *   restored only into a new store.
 */
export class MqttRestore implements StoreRestore {
  readonly #job: StoreJob
  readonly #store: KeyMesh<Uint8Array>
  #isNew = false

  constructor(job: StoreJob) {
    this.#job = job
    this.#store = job.kv.namespace(job.target)
  }

  async check(counts: Counts): Promise<void> {
    this.#isNew = !(await this.#store.has(MARKER, this.#job.call))
    const { deletesOthers, onChange } = this.#job
    if (!deletesOthers && onChange === undefined) return
    for await (const items of batched(this.#items(), shareOf)) {
      if (onChange !== undefined) await Promise.all(items.map((item) => this.#changesOf(item)))
      counts.deleted += items.filter(({ saved }) => saved === undefined).length
    }
  }

  async run(counts: Counts): Promise<void> {
    for await (const items of batched(this.#items(), shareOf)) {
      const changes = await Promise.all(items.map((item) => this.#changesOf(item)))
      const ops = changes.flat()
      // Brokers read the bookmark to learn that the subscriptions have changed.
      if (items.some(({ name }, i) => changes[i]?.length && name.startsWith(SUBSCRIPTIONS)))
        ops.push(BOOKMARK)
      if (ops.length > 0) await this.#store.batch(ops, this.#job.call)
      counts.deleted += items.filter(({ saved }) => saved === undefined).length
    }
  }

  #items(): AsyncGenerator<Item> {
    return itemsOf(mergeByKey(batched(this.#saved(), shareOf), batched(this.#deletable(), shareOf)))
  }

  async *#saved(): AsyncGenerator<Item> {
    const { backup, source, from } = this.#job
    const { length } = utf8(source)
    for await (const saved of backup.puts(utf8(source + from))) {
      const key = saved.key.subarray(length)
      yield { key, name: utf8Text(key) ?? '', saved }
    }
  }

  async *#deletable(): AsyncGenerator<Item> {
    const { deletesOthers, to: prefix, call } = this.#job
    if (!deletesOthers) return
    for await (const { key, keyBytes } of this.#store.scan({ prefix, keysOnly: true, ...call })) {
      if (isData(key)) yield { key: keyBytes, name: key }
    }
  }

  /** For a moment, leaves out a write that would change nothing, and reports any other. */
  async #changesOf(item: Item): Promise<Op<Uint8Array>[]> {
    const { isMoment, onChange, target, call } = this.#job
    const [op] = await this.#opsOf(item)
    if (op === undefined || !isMoment) return op ? [op] : []
    const saved = 'delete' in op ? undefined : item.saved?.value
    const stored = await this.#store.get(item.key, call)
    if (saved && stored ? equalBytes(saved, stored) : saved === stored) return []
    onChange?.({ action: actionOf(saved, stored), kind: 'key', name: target + item.name })
    return [op]
  }

  async #opsOf({ key, name, saved }: Item): Promise<Op<Uint8Array>[]> {
    if (saved === undefined) return [{ delete: key }]
    const { value, expiresAt } = saved
    if (name.startsWith(STARTS)) {
      const current = await this.#store.get(key, this.#job.call)
      const by = Number(utf8Text(value)) - Number(current ? utf8Text(current) : 0)
      return by > 0 ? [{ increment: key, by }] : []
    }
    if (!(await this.#isWanted(name))) return []
    if (expiresAt === undefined) return [{ put: key, value }]
    const ttl = Math.floor(expiresAt - clusterTimeNow(this.#job.kv))
    return [ttl > 0 ? { put: key, value, ttl } : { delete: key }]
  }

  async #isWanted(name: string): Promise<boolean> {
    if (name.startsWith(MESSAGES) || INCOMING.test(name)) return false
    if (this.#isNew) return isData(name) || name.startsWith('c/') || name.startsWith(WILLS)
    if (!QUEUED.test(name)) return isData(name)
    // A packet that is being delivered keeps its state. Once it is released, it must not be queued.
    return !(await this.#store.has(name.replace(QUEUED, '$1sent/'), this.#job.call))
  }
}

const shareOf = ({ saved }: Item): number =>
  1 / BATCH_KEYS + (saved?.value.length ?? 0) / BATCH_BYTES
