import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { CallOperation } from '../../../src/client/routing/calls/types.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { clientCaller, HttpCaller, withChecks } from '../harness/callers.ts'
import { Workers, type Workload, type WorkloadDeps } from '../harness/workers.ts'

const EVERY_MS = 25
/** Short, so that calls do not pile up at a dead leader. */
const TIMEOUT_MS = 700
const KEYS = 16

/**
 * Goal: strong reads are never stale, even while a deposed leader and its successor overlap.
 * Method: many short calls to all groups. AnswerInvariants compares their applied indexes, so any
 * two calls to a group check each other.
 */
export class StaleReadWorkload implements Workload {
  readonly #workers: Workers

  constructor(cluster: SimulatedCluster, deps: WorkloadDeps) {
    const clients = cluster.clients.map(clientCaller)
    const http = new HttpCaller(cluster, deps.process)
    // Half of the calls use local clients, which are the last to notice a deposed local leader.
    const callers = [...clients, ...clients.map(() => http)]
    this.#workers = new Workers(
      callers.map((caller) => withChecks(cluster, caller)),
      deps
    )
  }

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
