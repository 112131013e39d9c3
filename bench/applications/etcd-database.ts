import { setTimeout as wait } from 'node:timers/promises'
import {
  type Compare,
  type EtcdClient,
  EtcdError,
  type KeyValue,
  type RangeRequest
} from '../ycsb/etcd-client.ts'
import type { Database, Found, Row, Scan, Transaction } from './database.ts'

// Optimistic transactions in the way of etcd's own software transactional memory (STM): all reads
// see one revision, and one `Txn` compares what was read and writes.

/** The default timeout of a KeyMesh transaction. */
const TRANSACTION_MS_MAX = 30_000
const BACKOFF_MS = { first: 4, max: 128 }

export function etcdDatabase(client: EtcdClient): Database {
  return {
    async transaction(run) {
      const deadline = performance.now() + TRANSACTION_MS_MAX
      for (let conflicts = 0; performance.now() < deadline; conflicts++) {
        const attempt = new Attempt(client)
        const result = await run(attempt)
        if (await attempt.commit()) return result
        await wait(Math.random() * Math.min(BACKOFF_MS.first * 2 ** conflicts, BACKOFF_MS.max))
      }
      throw new EtcdError('contention', `the conflicts lasted ${TRANSACTION_MS_MAX} ms`)
    },
    putAll: (rows) => client.putAll(rows.map(({ key, value }) => [key, encode(value)])),
    async readAll<Value>(prefix: string) {
      const { ranges } = await client.read([{ key: prefix, end: endOf(prefix) }])
      return ranges.flat().map(rowOf<Value>)
    },
    codeOf: (error) => (error instanceof EtcdError ? error.code : undefined)
  }
}

class Attempt implements Transaction {
  readonly #client: EtcdClient
  readonly #compares: Compare[] = []
  /** Undefined deletes the key. */
  readonly #writes = new Map<string, Uint8Array | undefined>()
  readonly #increments = new Map<string, number>()
  #firstRead: ReturnType<EtcdClient['read']> | undefined

  constructor(client: EtcdClient) {
    this.#client = client
  }

  async getMany<Values extends readonly unknown[]>(
    keys: readonly string[]
  ): Promise<Found<Values>> {
    const { ranges } = await this.#read(keys.map((key) => ({ key })))
    return keys.map((key, i) => this.#relyOn(key, ranges[i]?.[0])) as Found<Values>
  }

  async scan<Value>({ prefix, start = prefix, limit, reverse }: Scan): Promise<Row<Value>[]> {
    const range = { key: start, end: endOf(prefix) }
    const { revision, ranges } = await this.#read([{ ...range, limit, isDescending: reverse }])
    const found = ranges.flat()
    // The keys beyond the limit are no part of the result, and may change.
    const last = found.length === limit ? found.at(-1)?.key : undefined
    if (last !== undefined && reverse) range.key = last
    else if (last !== undefined) range.end = `${last}\0`
    // This comparison sees new and changed keys. A deleted key fails only a comparison of its own.
    this.#compares.push({ ...range, result: 'less', modRevision: revision + 1 })
    return found.map((one) => ({ key: one.key, value: this.#relyOn(one.key, one) as Value }))
  }

  put(key: string, value: unknown): void {
    this.#writes.set(key, encode(value))
  }

  delete(key: string): void {
    this.#writes.set(key, undefined)
  }

  increment(key: string, by: number): void {
    this.#increments.set(key, (this.#increments.get(key) ?? 0) + by)
  }

  /** False after a conflict. An attempt without writes has seen one revision, and needs no check. */
  async commit(): Promise<boolean> {
    if (this.#increments.size > 0) await this.#writeIncrements()
    return this.#writes.size === 0 || (await this.#client.commit(this.#compares, this.#writes))
  }

  /** etcd has no increment. Reading the counters last, and at their latest, saves most conflicts. */
  async #writeIncrements(): Promise<void> {
    const increments = [...this.#increments]
    const { ranges } = await this.#client.read(
      increments.map(([key]) => ({ key, isSerializable: true }))
    )
    for (const [i, [key, by]] of increments.entries())
      this.put(key, Number(this.#relyOn(key, ranges[i]?.[0]) ?? 0) + by)
  }

  /** The first read is linearizable, and chooses the revision of the others. */
  async #read(requests: readonly RangeRequest[]): ReturnType<EtcdClient['read']> {
    if (this.#firstRead === undefined) {
      this.#firstRead = this.#client.read(requests)
      return await this.#firstRead
    }
    const { revision } = await this.#firstRead
    const past = requests.map((request) => ({ ...request, revision, isSerializable: true }))
    return { ...(await this.#client.read(past)), revision }
  }

  /** Returns the value of `key`, and makes the commit depend on it. */
  #relyOn(key: string, found: KeyValue | undefined): unknown {
    this.#compares.push({ key, result: 'equal', modRevision: found?.modRevision ?? 0 })
    return found && rowOf(found).value
  }
}

const decoder = new TextDecoder()

const encode = (value: unknown): Uint8Array => Buffer.from(JSON.stringify(value))

function rowOf<Value>({ key, value }: KeyValue): Row<Value> {
  return { key, value: JSON.parse(decoder.decode(value)) }
}

/** The character after a slash is `0`. */
const endOf = (prefix: string): string => `${prefix.slice(0, -1)}0`
