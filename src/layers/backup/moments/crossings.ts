import { startsWith, utf8 } from '../../../base/protocol/bytes.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import { dateOfStamp } from '../../../base/protocol/history/dates.ts'
import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import { SINGLE_COMMAND } from '../../../base/protocol/keys/origin.ts'
import type { WatchedChange } from '../../../base/protocol/reads/watch.ts'
import { toByteString } from '../../../client/redis/byte-string.ts'
import { redisKeyOf } from '../../../client/redis/key-layout.ts'
import { isRedisBookkeeping } from '../../loading/redis-placements.ts'
import { quoteKey } from '../../loading/selection.ts'
import type { LocatedStore } from '../../loading/stores/locate.ts'
import { changesBetween } from '../../moments/changes-between.ts'
import { ALL_KEYS, type Cluster, presentOf } from '../../moments/cluster.ts'
import type { Batches } from '../../moments/merge.ts'
import { transactionsOf } from './transactions.ts'

/** A transaction that wrote both inside and outside a selection. */
export interface Crossing {
  readonly stamp: Stamp
  readonly inside: Uint8Array
  readonly outside: Uint8Array
  /**
   * False if the two writes may be unrelated. The history cannot tell apart the Redis commands of
   * one batch, nor any writes of one instant from before cluster version 5.
   */
  readonly isCertain: boolean
}

export interface CrossingQuery extends Cluster {
  readonly map: ClusterMap
  /** Only transactions above this stamp count. */
  readonly since: Stamp
  readonly prefixes: readonly Uint8Array[]
  /** The stores that the prefixes select, whole or in part. */
  readonly stores: readonly LocatedStore[]
}

/** Searches the history for a transaction of which a restore would revert only a part. */
export class CrossingSearch {
  readonly #query: CrossingQuery
  /** Those that are selected only in part. */
  readonly #stores: readonly StorePrefixes[]
  #searchedUpTo: Stamp
  #found: Crossing | undefined

  constructor(query: CrossingQuery) {
    this.#query = query
    this.#stores = query.stores.filter(({ to }) => to !== '').map(prefixesOf)
    this.#searchedUpTo = query.since
  }

  /**
   * Continues the search up to the present, and prefers a crossing that is certain. Needs `read` on
   * all keys if a transaction wrote to the selection. Rejects with KeyMeshError or the reason of
   * the signal.
   */
  async find(): Promise<Crossing | undefined> {
    const { prefixes } = this.#query
    if (this.#isSettled || prefixes.some(({ length }) => length === 0)) return this.#found
    const present = await presentOf(this.#query)
    const { first, last } = await this.#periodOfTransactions(present)
    for await (const batch of this.#changes(first - 1, last, ALL_KEYS)) {
      this.#examine(batch)
      if (this.#isSettled) break
    }
    this.#searchedUpTo = Math.max(this.#searchedUpTo, present)
    return this.#found
  }

  get #isSettled(): boolean {
    return this.#found?.isCertain === true
  }

  /** The changes of all keys can be far more than those of the selection, so read few of them. */
  async #periodOfTransactions(upTo: Stamp): Promise<{ first: Stamp; last: Stamp }> {
    const period = { first: Infinity, last: 0 }
    for (const prefix of this.#query.prefixes) {
      for await (const batch of this.#changes(this.#searchedUpTo, upTo, prefix)) {
        for (const { stamp = 0 } of batch.filter(mayHavePartners)) {
          period.first = Math.min(period.first, stamp)
          period.last = Math.max(period.last, stamp)
        }
      }
    }
    return period
  }

  #examine(batch: readonly WatchedChange[]): void {
    const data = batch.filter((change) => mayHavePartners(change) && this.#isData(change))
    for (const { stamp, changes } of transactionsOf(data, this.#query.map.settings.partitions)) {
      const inside = changes.find(({ key }) => this.#isInside(key))
      const outside = changes.find(({ key }) => !this.#isInside(key))
      if (inside === undefined || outside === undefined) continue
      const origin = inside.details?.origin ?? SINGLE_COMMAND
      const isCertain = origin !== SINGLE_COMMAND && origin === outside.details?.origin
      const keys = { inside: new Uint8Array(inside.key), outside: new Uint8Array(outside.key) }
      if (isCertain || this.#found === undefined) this.#found = { stamp, ...keys, isCertain }
      if (isCertain) return
    }
  }

  /** A restore keeps the rest of a store in order, such as index entries and chunks. */
  #isData({ key }: WatchedChange): boolean {
    if (isRedisBookkeeping(key)) return false
    const store = this.#stores.find(({ all }) => startsWith(key, all))
    return store === undefined || (store.rows !== undefined && startsWith(key, store.rows))
  }

  #isInside(key: Uint8Array): boolean {
    return this.#query.prefixes.some((prefix) => startsWith(key, prefix))
  }

  #changes(since: Stamp, upTo: Stamp, prefix: Uint8Array): Batches<WatchedChange> {
    const { context, map, timeoutMs, signal } = this.#query
    const query = { since, upTo, prefix, timeoutMs, signal, partitions: map.settings.partitions }
    return changesBetween(context, {
      ...query,
      previous: false,
      details: true,
      keysOnly: true,
      project: withoutValue
    })
  }
}

export function describeCrossing(map: ClusterMap, crossing: Crossing): string {
  const time = new Date(dateOfStamp(map, crossing.stamp)).toISOString()
  const keys =
    `${quoteKey(crossing.inside)} and also ${quoteKey(crossing.outside)}, which is outside the ` +
    'selection'
  return crossing.isCertain
    ? `the transaction of ${time} wrote ${keys}, so it would lose a part`
    : `the writes of ${time} include ${keys}; if one transaction made both, it loses a part`
}

/** Copies the key, because a view would keep its whole reply in memory. */
const withoutValue = (change: WatchedChange): WatchedChange => ({
  ...change,
  key: new Uint8Array(change.key),
  value: undefined
})

interface StorePrefixes {
  readonly all: Uint8Array
  readonly rows: Uint8Array | undefined
}

const prefixesOf = ({ target, layer: { rows } }: LocatedStore): StorePrefixes => ({
  all: utf8(target),
  rows: rows === undefined ? undefined : utf8(target + rows)
})

/** Outside a transaction, only a Redis command writes several keys. */
const mayHavePartners = ({ key, expired, details }: WatchedChange): boolean =>
  !expired && (details?.origin !== SINGLE_COMMAND || redisKeyOf(toByteString(key)) !== undefined)
