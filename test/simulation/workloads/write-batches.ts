import { WaitGroup } from '../../../src/base/platform/wait-group.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { DataOperation } from '../../../src/base/protocol/keys/operation.ts'
import { WriteOrder } from '../../../src/client/operations/order/write-order.ts'
import { groupOf } from '../../../src/client/routing/calls/transaction-plan.ts'
import type { CallOperation } from '../../../src/client/routing/calls/types.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import type { Process } from '../../../src/testing/simulation/simulator.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { checkWriteOrder, type OrderedWrite } from '../checkers/write-order.ts'
import { routerContext } from '../harness/callers.ts'
import { callersOf, type ShapedDeps, Workers, type Workload } from '../harness/workers.ts'

const BURST_EVERY_MS = 1_000
const KEYS_MAX = 10
const WRITES_MAX = 6
const TIMEOUT_MS = 4_000
const SHORT_TIMEOUT_MS = 200
const DELAY_MS_MAX = 20
const LOCKED_MS_MAX = 400

/** The writes of one new key. */
interface Run {
  readonly name: string
  readonly process: Process
  /** In the order of the calls. A write that has failed without effect is undefined. */
  readonly effects: (OrderedWrite | undefined)[]
  unfinished: number
}

/**
 * Goal: the writes of a batch take effect once and in order, and not at all if they fail as not
 * applied. Method: a client sends runs of several keys in one turn, and cancels some writes.
 * Meanwhile a transaction of another caller checks or locks keys, so that writes are skipped.
 */
export class WriteBatchWorkload implements Workload {
  readonly #workers: Workers
  readonly #clients: readonly SimulatedClient[]
  readonly #partitions: number
  readonly #runs: Run[] = []

  constructor(cluster: SimulatedCluster, deps: ShapedDeps) {
    this.#workers = new Workers(callersOf(cluster, deps.process), deps)
    this.#clients = cluster.clients
    this.#partitions = deps.shape.partitions
  }

  get calls(): number {
    return this.#workers.calls
  }

  get inFlight(): number {
    const live = this.#runs.filter(({ process }) => process.alive)
    return live.reduce((sum, { unfinished }) => sum + unfinished, this.#workers.inFlight)
  }

  start(): void {
    this.#workers.every(BURST_EVERY_MS, () => this.#burst())
  }

  stop(): void {
    this.#workers.isRunning = false
  }

  check(): void {
    for (const { name, effects } of this.#runs) {
      const violation = checkWriteOrder(effects.filter((effect) => effect !== undefined))
      if (violation !== undefined) throw new Violation(`the run of ${name}: ${violation}`)
    }
  }

  #burst(): void {
    const workers = this.#workers
    const { random } = workers
    const client = workers.oneOf(this.#clients)
    const prefix = `batch/${workers.calls}/`
    const names = Array.from({ length: 1 + random.below(KEYS_MAX) }, (_, i) => prefix + i)
    const { process, router } = client
    const send = (): void => {
      process.timers.after(random.below(DELAY_MS_MAX), () => {
        for (const name of names) this.#send(name, { process, router })
      })
    }
    if (random.below(2) === 0) return this.#whileLocked(utf8(workers.oneOf(names)), send)
    const checks = names
      .filter(() => random.below(2) === 0)
      .map((name) => ({ type: 'exists', key: utf8(name), exists: false }) as const)
    const writes = [{ type: 'delete', key: utf8(prefix) } as const]
    this.#call({ kind: 'transact', checks, writes })
    send()
  }

  /** Calls `run` under a pessimistic lock, which is released a little later. */
  #whileLocked(key: Uint8Array, run: () => void): void {
    const { random, process } = this.#workers
    const group = groupOf(key, this.#partitions)
    const id = 1 + random.below(2 ** 32 - 1)
    const keys = { shared: [], exclusive: [key], spans: [] }
    const request = { type: 'acquire', number: 0, priority: { time: 1, id }, ...keys } as const
    this.#call({ kind: 'lock-set', group, request }, () => {
      if (this.#workers.isRunning) run()
      process.timers.after(random.below(LOCKED_MS_MAX), () =>
        this.#call({ kind: 'lock-set', group, request: { type: 'release', id } })
      )
    })
  }

  #call(operation: CallOperation, done = (): void => {}): void {
    this.#workers.call(this.#workers.randomCaller(), { operation, timeoutMs: TIMEOUT_MS }, done)
  }

  #send(name: string, { process, router }: Pick<SimulatedClient, 'process' | 'router'>): void {
    const { random } = this.#workers
    const run: Run = { name, process, effects: [], unfinished: 1 + random.below(WRITES_MAX) }
    this.#runs.push(run)
    this.#workers.calls += run.unfinished
    const key = utf8(name)
    const order = new WriteOrder(routerContext(router), new WaitGroup())
    for (const i of Array(run.unfinished).keys()) {
      const operation = this.#drawWrite(key)
      const isShort = random.below(20) === 0
      const timeoutMs = isShort ? SHORT_TIMEOUT_MS : TIMEOUT_MS
      // The process may die before the outcome.
      run.effects.push({ operation, result: 'unknown' })
      const limits = { timeoutMs, queues: true, hasFixedDeadline: isShort }
      const cancel = order.mutate(operation, limits, (outcome) => {
        run.unfinished--
        if (outcome.ok) run.effects[i] = { operation, result: outcome.result }
        else if (outcome.failure.outcome === 'not_applied') run.effects[i] = undefined
      })
      if (random.below(40) === 0) process.timers.after(random.below(DELAY_MS_MAX), cancel)
    }
  }

  #drawWrite(key: Uint8Array): DataOperation {
    const { random } = this.#workers
    const drawn = random.below(10)
    if (drawn < 7) return { type: 'increment', key, by: 1 + random.below(3) }
    if (drawn < 8) return { type: 'put', key, value: utf8(String(100 * random.below(1_000))) }
    return { type: drawn < 9 ? 'delete' : 'touch', key }
  }
}
