import type { NodeId } from '../../../base/protocol/ids.ts'
import { GroupLoad } from '../../../core/server/recording/requests.ts'
import type { ReporterDeps } from '../ports.ts'
import type { Reports } from '../queries.ts'

/** A meter stops when nobody has read it for this long. */
const IDLE_MS = 30_000
const FIRST_WINDOW_MS = 100
const WINDOW_MS_MIN = 1_000
const PING_INTERVAL_MS = 20_000
/** Nodes cannot connect over a longer round trip. */
const PING_TIMEOUT_MS = 2_000
const PING = new Uint8Array(0)

type Rates = Reports['load']['rates']

/** Counts the requests of each partition between one reading and the next. */
export class LoadMeter {
  readonly #deps: ReporterDeps
  #rates: Rates | undefined

  constructor(deps: ReporterDeps) {
    this.#deps = deps
  }

  read(done: (rates: Rates) => void): void {
    const { requests, clock, timers } = this.#deps
    const now = clock.monotonic()
    requests.load ??= new GroupLoad(now)
    const { counts, since } = requests.load
    const ms = now - since
    if (ms >= (this.#rates === undefined ? FIRST_WINDOW_MS : WINDOW_MS_MIN)) {
      this.#rates = Array.from(counts, ([group, count]) => [
        group,
        Math.round((count * 10_000) / ms) / 10
      ])
      requests.load = new GroupLoad(now)
    }
    if (this.#rates === undefined)
      timers.after(Math.ceil(FIRST_WINDOW_MS - ms), () => this.read(done))
    else done(this.#rates)
  }

  tick(now: number): void {
    const { requests } = this.#deps
    if (requests.load === undefined || now - requests.load.since < IDLE_MS) return
    requests.load = undefined
    this.#rates = undefined
  }
}

/**
 * Measures the round-trip time to the other nodes. Measuring starts with the first call of `read`,
 * so that call returns no times.
 */
export class RoundTripMeter {
  readonly #deps: ReporterDeps
  readonly #times = new Map<NodeId, number>()
  #readAt = Number.NEGATIVE_INFINITY
  #measuredAt = Number.NEGATIVE_INFINITY

  constructor(deps: ReporterDeps) {
    this.#deps = deps
  }

  read(): Readonly<Record<NodeId, number>> {
    this.#readAt = this.#deps.clock.monotonic()
    return Object.fromEntries([...this.#times].filter(([node]) => this.#deps.isLinked(node)))
  }

  tick(now: number): void {
    if (now - this.#readAt > IDLE_MS || now - this.#measuredAt < PING_INTERVAL_MS) return
    this.#measuredAt = now
    const { self, map, isLinked, timers } = this.#deps
    const nodes = map()?.nodes.map(({ id }) => id) ?? []
    // Ping after this tick, so that the tick's remaining work does not count as latency.
    timers.after(1, () => this.#ping(nodes.filter((node) => node !== self && isLinked(node))))
  }

  /** The nodes are measured one after the other, so that the pings do not delay each other. */
  #ping([node, ...others]: readonly NodeId[]): void {
    if (node === undefined) return
    const { clock, call } = this.#deps
    const sentAt = clock.monotonic()
    call({ kind: 'inspect', node, body: PING }, { timeoutMs: PING_TIMEOUT_MS }, ({ ok }) => {
      if (ok) this.#times.set(node, Math.round((clock.monotonic() - sentAt) * 100) / 100)
      else this.#times.delete(node)
      this.#ping(others)
    })
  }
}
