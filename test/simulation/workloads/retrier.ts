import { IDEMPOTENT_REQUEST_TTL_MS } from '../../../src/base/protocol/limits.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import type { Caller } from '../harness/callers.ts'
import { callersOf, Workers, type WorkloadDeps } from '../harness/workers.ts'

/** The state of a request with an idempotency key. */
export interface RetriedRequest {
  readonly id: number
  /** A different request with the same key. */
  rival: RetriedRequest | undefined
  attempts: number
  inFlight: number
  /** The first answer. Every retry must get the same one. */
  answer: unknown
  reused: boolean
}

export const UNSENT = {
  rival: undefined,
  attempts: 0,
  inFlight: 0,
  answer: undefined,
  reused: false
}

/** Maximum clock skew of the callers. */
const SKEW_MS = 10_000

/** Sends requests with idempotency keys repeatedly, through random callers. */
export class Retrier<Request extends RetriedRequest> {
  readonly workers: Workers
  readonly requests: Request[] = []
  readonly #cluster: SimulatedCluster
  readonly #attemptsMax: number
  readonly #send: (request: Request, caller: Caller, done: () => void) => void

  /** `send` makes one attempt and calls `done` at least once. */
  constructor(
    cluster: SimulatedCluster,
    deps: WorkloadDeps & { readonly attemptsMax: number },
    send: (request: Request, caller: Caller, done: () => void) => void
  ) {
    this.workers = new Workers(callersOf(cluster, deps.process), deps)
    this.#cluster = cluster
    this.#attemptsMax = deps.attemptsMax
    this.#send = send
  }

  /** Sends `request` up to three times concurrently, and `rival` once. */
  begin(request: Request, rival?: Request): void {
    this.requests.push(request)
    if (rival !== undefined) {
      rival.rival = request
      request.rival = rival
      this.requests.push(rival)
    }
    for (let i = this.workers.random.below(3); i >= 0; i--) this.send(request)
    if (rival !== undefined) this.send(rival)
  }

  send(request: Request): void {
    const caller = this.workers.randomCaller()
    request.attempts++
    request.inFlight++
    const end = this.workers.begin()
    let isOver = false
    this.#send(request, caller, () => {
      if (isOver) return
      isOver = true
      request.inFlight--
      end()
      this.#later(request)
    })
  }

  /** The deadline for a request sent now, by the sender's clock. */
  get notAfter(): number {
    return this.#time() + IDEMPOTENT_REQUEST_TTL_MS
  }

  /** Checks that a request is rejected as reused only if its rival succeeded. */
  checkRivals(): void {
    const lost = this.requests.find(({ reused, rival }) => reused && rival?.answer === undefined)
    if (lost !== undefined) throw new Violation(`no request with idempotency key ${lost.id} ran`)
  }

  #later(request: Request): void {
    const { random, process, isRunning } = this.workers
    if (!isRunning || request.attempts >= this.#attemptsMax) return
    if (isKnown(request) && random.below(2) === 0) return
    process.timers.after(random.below(2_000), () => {
      if (this.workers.isRunning) this.send(request)
    })
  }

  /** Returns a skewed time during the run, and the cluster's time after the workload stops. */
  #time(): number {
    const { random, process, isRunning } = this.workers
    if (isRunning) return process.clock.wall() + random.below(2 * SKEW_MS) - SKEW_MS
    let latest = 0
    for (const { server } of this.#cluster.nodes) {
      for (const { state } of server?.nodeReplicas.replicas() ?? [])
        latest = Math.max(latest, state.time)
    }
    return latest
  }
}

export function isKnown({ answer, reused }: RetriedRequest): boolean {
  return answer !== undefined || reused
}
