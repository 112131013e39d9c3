import type { Cancel } from '../../base/platform/clock.ts'
import type {
  CallKind,
  CallOf,
  OnOutcome,
  RequestOptions,
  RouterOptions
} from '../../client/routing/calls/types.ts'
import { RequestRouter } from '../../client/routing/request-router.ts'
import type { SimulatedNetwork } from './network.ts'
import type { Process, Simulator } from './simulator.ts'

type ClientOptions = Pick<RouterOptions, 'seeds' | 'version' | 'hasSingleLink' | 'nodeWeightMax'>

/** A number is the timeout in ms of a call without further options. */
export type CallLimits = number | RequestOptions

export const optionsOf = (limits: CallLimits): RequestOptions =>
  typeof limits === 'number' ? { timeoutMs: limits } : limits

/** A simulated client process that runs the real RequestRouter. */
export class SimulatedClient {
  readonly name: string
  readonly #sim: Simulator
  readonly #network: SimulatedNetwork
  readonly #options: ClientOptions
  #process: Process
  #router: RequestRouter
  #starts = 0
  #killCallbacks = new Set<() => void>()

  constructor(sim: Simulator, network: SimulatedNetwork, name: string, options: ClientOptions) {
    this.name = name
    this.#sim = sim
    this.#network = network
    this.#options = options
    this.#process = sim.spawn(name)
    this.#router = this.#start()
  }

  get process(): Process {
    return this.#process
  }

  get inFlight(): number {
    return this.#router.inFlight
  }

  get router(): RequestRouter {
    return this.#router
  }

  /**
   * Calls `onKilled` instead of `done` if the process dies before the reply. The returned function
   * cancels the call.
   */
  call<Kind extends CallKind>(
    operation: CallOf<Kind>,
    limits: CallLimits,
    done: OnOutcome<Kind>,
    onKilled: () => void = () => {}
  ): Cancel {
    this.#killCallbacks.add(onKilled)
    const router = this.#router
    return router.call(operation, optionsOf(limits), (outcome) => {
      // A workload outlives the process, and may still cancel its calls.
      if (router !== this.#router) return
      this.#killCallbacks.delete(onKilled)
      done(outcome)
    })
  }

  /** Kills the process and starts a new one with the same peer id. */
  restart(): void {
    this.#process.end()
    this.#network.onKilled(this.#process)
    this.#process = this.#sim.spawn(`${this.name}.${++this.#starts}`)
    this.#router = this.#start()
    const onKilled = this.#killCallbacks
    this.#killCallbacks = new Set()
    for (const each of onKilled) each()
  }

  #start(): RequestRouter {
    const { clock, timers, random } = this.#process
    const transport = this.#network.endpoint(this.#process, this.name, 'client', '')
    const router = new RequestRouter({ transport, clock, timers, random, ...this.#options })
    router.start(() => {})
    return router
  }
}
