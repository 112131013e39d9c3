import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { Result } from '../../../src/base/protocol/commands/result.ts'
import type { CallOutcome } from '../../../src/client/routing/calls/types.ts'
import { runIdempotent } from '../../../src/interfaces/http/idempotency.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import { checkCounter, type Increment } from '../../support/checkers/counter.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import type { Caller } from '../harness/callers.ts'
import type { WorkloadDeps } from '../harness/workers.ts'
import { isKnown, type RetriedRequest, Retrier, UNSENT } from './retrier.ts'

/** An increment with an idempotency key. */
interface Request extends RetriedRequest {
  readonly counter: string
  readonly by: number
  rival: Request | undefined
  answer: { readonly value: number; readonly revision: number } | undefined
  /** Send directly to the counter's partition, without claiming the idempotency key first. */
  skipsClaim: boolean
}

const COUNTERS = ['count0', 'count1'] as const
const ATTEMPTS_MAX = 6
const TIMEOUT_MS = 4_000
const BEGIN_EVERY_MS = 500

/**
 * Goal: each idempotency key has one effect and one answer, and at most one of two different
 * requests with the same key runs. Method: send each increment several times through different
 * callers, retry after the faults until its outcome is known, and check the counters.
 */
export class IdempotentIncrementWorkload {
  readonly keys: readonly string[] = COUNTERS
  readonly #retrier: Retrier<Request>

  constructor(cluster: SimulatedCluster, deps: WorkloadDeps) {
    this.#retrier = new Retrier(
      cluster,
      { ...deps, attemptsMax: ATTEMPTS_MAX },
      (request, caller, done) => this.#send(request, caller, done)
    )
  }

  get attempts(): number {
    return this.#retrier.workers.calls
  }

  start(): void {
    this.#retrier.workers.every(BEGIN_EVERY_MS, () => this.#begin())
  }

  stop(): void {
    this.#retrier.workers.isRunning = false
  }

  get isSettled(): boolean {
    const { requests, workers } = this.#retrier
    for (const request of requests) {
      if (!isKnown(request) && request.inFlight === 0) this.#retrier.send(request)
    }
    return workers.inFlight === 0 && requests.every(isKnown)
  }

  check(read: (counter: string) => Uint8Array | undefined): void {
    this.#retrier.checkRivals()
    for (const counter of COUNTERS) {
      const value = read(counter)
      const final = value === undefined ? 0 : Number(utf8Text(value))
      const body = this.#retrier.requests.filter((one) => one.counter === counter)
      const violation = checkCounter(body.flatMap(increments), final)
      if (violation.length > 0) throw new Violation(`${counter}: ${violation.join('; ')}`)
    }
  }

  #begin(): void {
    const { workers, requests } = this.#retrier
    const request = this.#draw(requests.length)
    const rival = workers.random.below(4) === 0 ? this.#draw(request.id) : undefined
    const isSameCounter = rival?.counter === request.counter
    if (rival === undefined || (isSameCounter && rival.by === request.by)) {
      this.#retrier.begin(request)
      return
    }
    // Requests for the same counter need no claim, because one partition sees both.
    request.skipsClaim = rival.skipsClaim = isSameCounter && workers.random.below(2) === 0
    this.#retrier.begin(request, rival)
  }

  #draw(id: number): Request {
    const { workers } = this.#retrier
    const counter = workers.oneOf(COUNTERS)
    return { ...UNSENT, id, counter, by: 1 + workers.random.below(5), skipsClaim: false }
  }

  #send(request: Request, caller: Caller, done: () => void): void {
    const { id, counter, by } = request
    const end = (outcome: CallOutcome | undefined): void => {
      if (outcome?.ok && outcome.kind === 'mutate') this.#checkOutcome(request, outcome.result)
      done()
    }
    const call: Parameters<typeof runIdempotent>[0]['call'] = (operation, { timeoutMs }, done) =>
      caller.call(operation, timeoutMs, done, () => end(undefined))
    const operation = { type: 'increment', key: utf8(counter), by } as const
    const body = {
      idempotencyKey: { key: utf8(`key ${id}`), notAfter: this.#retrier.notAfter },
      digest: new Uint8Array(32).fill(16 * COUNTERS.indexOf(counter as 'count0') + by),
      operation,
      timeoutMs: TIMEOUT_MS
    }
    if (!request.skipsClaim) {
      runIdempotent({ call }, this.#retrier.workers.process.clock, body, end)
      return
    }
    const idempotency = { ...body.idempotencyKey, digest: body.digest }
    call({ kind: 'mutate', operation: { type: 'once', idempotency, operation } }, body, end)
  }

  #checkOutcome(request: Request, result: Result): void {
    const { id, answer, rival } = request
    if (result.type === 'counted') {
      const { value, revision } = result
      if (answer !== undefined && (answer.value !== value || answer.revision !== revision)) {
        throw new Violation(`key ${id} returned both ${answer.value} and ${value}`)
      }
      if (request.reused) throw new Violation(`key ${id} ran after it was rejected as reused`)
      if (rival?.answer !== undefined) throw new Violation(`key ${id} and its rival both ran`)
      request.answer = { value, revision }
    } else if (result.type === 'not-run' && result.why === 'reused') {
      if (answer !== undefined) throw new Violation(`key ${id} was rejected as reused after it ran`)
      if (rival === undefined) throw new Violation(`key ${id} was refused without a rival`)
      request.reused = true
    } else if (result.type !== 'not-run' || result.why === 'full') {
      throw new Violation(`key ${id} was answered with ${JSON.stringify(result)}`)
    }
  }
}

function increments({ id, by, answer }: Request): Increment[] {
  if (answer === undefined) return []
  const { value, revision } = answer
  return [
    {
      client: `key ${id}`,
      by,
      outcome: { type: 'ok', answer: { type: 'counted', value, revision } }
    }
  ]
}
