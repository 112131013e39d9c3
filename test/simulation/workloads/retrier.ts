import { IDEMPOTENT_REQUEST_TTL_MS } from '../../../src/protocol/limits.ts'
import type { SimulatedCluster } from '../../../src/simulation/cluster.ts'
import { Violation } from '../../../src/simulation/violation.ts'
import type { Caller } from '../harness/callers.ts'
import { callersOf, Workers, type WorkloadDeps } from '../harness/workers.ts'

/** What became of a request under an idempotency key. */
export interface RetriedRequest {
  readonly id: number
  /** Another request under the same key. */
  rival: RetriedRequest | undefined
  attempts: number
  inFlight: number
  /** What all who ask must hear. */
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

/** What the clocks of those who ask are off by. */
const SKEW_MS = 10_000

/** Asks for requests under idempotency keys again and again, through whoever is there. */
export class Retrier<Request extends RetriedRequest> {
  readonly workers: Workers
  readonly requests: Request[] = []
  readonly #cluster: SimulatedCluster
  readonly #attemptsMax: number
  readonly #send: (request: Request, caller: Caller, done: () => void) => void

  /** `send` asks for a request once, and calls `done` when that is over, at least once. */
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

  /** Those under one key: the first of them is asked for several times, all others once for now. */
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

  /** Until when a request that is sent now may run, by what its sender takes for the time. */
  get notAfter(): number {
    return this.#time() + IDEMPOTENT_REQUEST_TTL_MS
  }

  /** Throws Violation where one was refused for a rival that has no answer either. */
  checkRivals(): void {
    const lost = this.requests.find(({ reused, rival }) => reused && rival?.answer === undefined)
    if (lost !== undefined) throw new Violation(`nobody has the idempotency key ${lost.id}`)
  }

  #later(request: Request): void {
    const { random, process, isRunning } = this.workers
    if (!isRunning || request.attempts >= this.#attemptsMax) return
    if (isKnown(request) && random.below(2) === 0) return
    process.timers.after(random.below(2_000), () => {
      if (this.workers.isRunning) this.send(request)
    })
  }

  /** That of the cluster, as far as a door knows; right again when all is calm. */
  #time(): number {
    const { random, process, isRunning } = this.workers
    if (isRunning) return process.clock.wall() + random.below(2 * SKEW_MS) - SKEW_MS
    let latest = 0
    for (const { server } of this.#cluster.nodes) {
      for (const { state } of server?.host.replicas() ?? []) latest = Math.max(latest, state.time)
    }
    return latest
  }
}

export function isKnown({ answer, reused }: RetriedRequest): boolean {
  return answer !== undefined || reused
}
