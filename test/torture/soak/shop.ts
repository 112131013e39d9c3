import { setTimeout as wait } from 'node:timers/promises'
import { type Change, type ChangeBatch, type KeyMesh, KeyMeshError } from 'keymesh'
import { Latencies } from '../../../bench/rig/latencies.ts'

const TOTAL = 'shop/total'
const STOCKS = ['shop/stock/a', 'shop/stock/b', 'shop/stock/c']
const ORDERS = 'shop/order/'
const TURNS = 'turns'
const ORDER = { value: 'x'.repeat(1_000), ttl: 60_000 }
const CUSTOMERS = 8
const LOCKERS = 3
const PAUSE_MS = 40
const AUDIT_PAUSE_MS = 2_000
const CAUGHT_UP_MS_MAX = 60_000

/**
 * A load that runs on one client for the whole test. Customers write orders that expire, and
 * increment shared counters. A watch and the change feed follow the counters, snapshots check their
 * sum, and workers take turns under a lock.
 */
export class Shop {
  readonly anomalies: string[] = []
  readonly counts = { orders: 0, unknownOrders: 0, turns: 0, snapshots: 0 }
  /** Of the orders. Replace it to begin a measurement. */
  latencies = new Latencies()
  isPaused = false
  readonly #kv: KeyMesh
  readonly #writing = new AbortController()
  readonly #reading = new AbortController()
  readonly #writers: Promise<void>[] = []
  readonly #readers: Promise<void>[] = []
  /** The totals that the watch and the feed have reached. */
  readonly #seen = { watch: 0, feed: 0 }
  /** The fencing token of each recent turn. */
  readonly #tokens = new Map<number, number>()
  #orderNumber = 0

  constructor(kv: KeyMesh) {
    this.#kv = kv
  }

  async start(): Promise<void> {
    const { signal } = this.#reading
    const watch = this.#kv.watch<number>({ key: TOTAL, signal })
    const feed = this.#kv.changes<number>({ prefix: 'shop/', signal })
    await Promise.all([watch.next(), feed.next()])
    this.#readers.push(this.#read(this.#followWatch(watch)), this.#read(this.#followFeed(feed)))
    for (let i = 0; i < CUSTOMERS; i++) this.#repeat(() => this.#order(), PAUSE_MS)
    for (let i = 0; i < LOCKERS; i++) this.#repeat(() => this.#takeTurn(), 5 * PAUSE_MS)
    this.#repeat(() => this.#audit(), AUDIT_PAUSE_MS)
  }

  /** Requires a healthy cluster. */
  async finish(): Promise<void> {
    this.#writing.abort()
    await Promise.all(this.#writers)
    const { orders, unknownOrders } = this.counts
    const total = (await this.#kv.get<number>(TOTAL)) ?? 0
    if (total < orders || total > orders + unknownOrders)
      this.anomalies.push(`the total is ${total} after ${orders} orders, ${unknownOrders} unknown`)
    const end = performance.now() + CAUGHT_UP_MS_MAX
    const isBehind = (): boolean => Math.min(this.#seen.watch, this.#seen.feed) < total
    while (isBehind() && performance.now() < end) await wait(PAUSE_MS)
    if (isBehind()) this.anomalies.push(`of ${total} orders, ${JSON.stringify(this.#seen)} arrived`)
    this.#reading.abort()
    await Promise.all(this.#readers)
  }

  /** A call may fail during a fault. */
  #repeat(step: () => Promise<void>, pauseMs: number): void {
    const record = (error: unknown): void => {
      if (!(error instanceof KeyMeshError)) this.anomalies.push(String(error))
    }
    const loop = async (): Promise<void> => {
      while (!this.#writing.signal.aborted) {
        if (!this.isPaused) await step().catch(record)
        await wait(pauseMs)
      }
    }
    this.#writers.push(loop())
  }

  /** A stream must survive all faults. */
  async #read(following: Promise<void>): Promise<void> {
    await following.catch((error) => {
      if (!this.#reading.signal.aborted) this.anomalies.push(`a stream ended: ${error}`)
    })
  }

  async #order(): Promise<void> {
    const number = this.#orderNumber++
    const began = performance.now()
    try {
      await this.#kv.batch([
        { put: `${ORDERS}${number}`, ...ORDER },
        { increment: STOCKS[number % STOCKS.length] as string, by: -1 },
        { increment: TOTAL, by: 1 }
      ])
      this.counts.orders++
    } catch (error) {
      if (error instanceof KeyMeshError && error.outcome === 'unknown') this.counts.unknownOrders++
      throw error
    } finally {
      this.latencies.record(performance.now() - began)
    }
  }

  async #takeTurn(): Promise<void> {
    await using lock = await this.#kv.lock(TURNS, { ttl: 3_000, wait: 5_000 })
    const { value: turn } = await this.#kv.increment(TURNS, 1, { fence: lock })
    const [before = 0, after = Infinity] = [this.#tokens.get(turn - 1), this.#tokens.get(turn + 1)]
    if (this.#tokens.has(turn) || before >= lock.token || lock.token >= after)
      throw new Error(`turn ${turn} has the token ${lock.token}, between ${before} and ${after}`)
    this.#tokens.set(turn, lock.token)
    this.#tokens.delete(turn - 1_000)
    this.counts.turns++
  }

  async #audit(): Promise<void> {
    await using snapshot = await this.#kv.snapshot({ prefix: 'shop/' })
    const counters = await Promise.all([TOTAL, ...STOCKS].map((key) => snapshot.get<number>(key)))
    if (counters.reduce((sum: number, count = 0) => sum + count, 0) !== 0)
      throw new Error(`a snapshot has the total and the stocks ${counters}`)
    this.counts.snapshots++
  }

  async #followWatch(watch: AsyncIterable<Change<number>>): Promise<void> {
    for await (const event of watch) {
      if (event.type === 'put' && event.value !== ++this.#seen.watch)
        throw new Error(`the watch has the total ${event.value}; expected ${this.#seen.watch}`)
    }
  }

  async #followFeed(feed: AsyncIterable<ChangeBatch<number>>): Promise<void> {
    for await (const { events } of feed) {
      const puts = events.filter((event) => event.type === 'put')
      const totals = puts.filter(({ key }) => key === TOTAL)
      if (puts.length !== 3 * totals.length)
        throw new Error(`a batch of the feed has a part of an order: ${puts.map(({ key }) => key)}`)
      for (const { value } of totals) {
        if (value !== ++this.#seen.feed)
          throw new Error(`the feed has the total ${value}; expected ${this.#seen.feed}`)
      }
    }
  }
}
