import { utf8 } from '../../src/protocol/bytes.ts'
import type { CallOperation } from '../../src/routing/types.ts'
import type { SimulatedCluster } from '../../src/simulation/cluster.ts'
import { clientCaller, GatewayCaller, judged } from './callers.ts'
import { Crew, type Shell } from './crew.ts'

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
export class Probes {
  readonly #crew: Crew

  constructor(cluster: SimulatedCluster, shell: Shell) {
    const clients = cluster.clients.map(clientCaller)
    const gateway = new GatewayCaller(cluster, shell.life)
    // Through the nodes as often as through clients: a deposed leader's own gateway trusts it last.
    const callers = [...clients, ...clients.map(() => gateway)]
    this.#crew = new Crew(
      callers.map((caller) => judged(cluster, caller)),
      shell
    )
  }

  /** Calls made. */
  get calls(): number {
    return this.#crew.calls
  }

  get inFlight(): number {
    return this.#crew.inFlight
  }

  start(): void {
    this.#crew.every(EVERY_MS, () => this.#probe())
  }

  stop(): void {
    this.#crew.isWorking = false
  }

  #probe(): void {
    const { random } = this.#crew
    const caller = this.#crew.anyone()
    const key = utf8(`probe${random.below(KEYS)}`)
    const operation: CallOperation =
      random.below(4) === 0
        ? { kind: 'mutate', operation: { type: 'put', key, value: utf8('probed') } }
        : { kind: 'get', key, consistency: 'strong' }
    this.#crew.call(caller, { operation, timeoutMs: TIMEOUT_MS }, () => {})
  }
}
