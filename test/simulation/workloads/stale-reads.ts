import { utf8 } from '../../../src/protocol/bytes.ts'
import type { CallOperation } from '../../../src/routing/types.ts'
import type { SimulatedCluster } from '../../../src/simulation/cluster.ts'
import { clientCaller, HttpCaller, withChecks } from '../harness/callers.ts'
import { Workers, type WorkloadDeps } from '../harness/workers.ts'

const EVERY_MS = 25
/** Short: who waits for a leader that is gone asks nothing new. */
const TIMEOUT_MS = 700
const KEYS = 16

/**
 * Goal: no strong answer stands on an older state than anybody was told of before it was asked for,
 * also in the moments in which one leader is deposed, does not know it yet, and the next one writes
 * already. Method: many short calls from everywhere to all groups, judged by the oracle of answers
 * (by the index they stand on, so that any two calls to a group can tell of each other).
 */
export class StaleReadWorkload {
  readonly #workers: Workers

  constructor(cluster: SimulatedCluster, deps: WorkloadDeps) {
    const clients = cluster.clients.map(clientCaller)
    const http = new HttpCaller(cluster, deps.process)
    // Through the nodes as often as through clients: a deposed leader's own gateway trusts it last.
    const callers = [...clients, ...clients.map(() => http)]
    this.#workers = new Workers(
      callers.map((caller) => withChecks(cluster, caller)),
      deps
    )
  }

  /** Calls made. */
  get calls(): number {
    return this.#workers.calls
  }

  get inFlight(): number {
    return this.#workers.inFlight
  }

  start(): void {
    this.#workers.every(EVERY_MS, () => this.#call())
  }

  stop(): void {
    this.#workers.isRunning = false
  }

  #call(): void {
    const { random } = this.#workers
    const caller = this.#workers.randomCaller()
    const key = utf8(`probe${random.below(KEYS)}`)
    const operation: CallOperation =
      random.below(4) === 0
        ? { kind: 'mutate', operation: { type: 'put', key, value: utf8('probed') } }
        : { kind: 'get', key, consistency: 'strong' }
    this.#workers.call(caller, { operation, timeoutMs: TIMEOUT_MS }, () => {})
  }
}
