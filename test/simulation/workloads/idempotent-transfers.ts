import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import { runTransaction } from '../../../src/client/operations/transactions/transaction.ts'
import type {
  StepResult,
  TransactionOutcome,
  TransactionRequest,
  TransactionStep
} from '../../../src/client/operations/transactions/transaction-steps.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { type Caller, contextOf } from '../harness/callers.ts'
import type { WorkloadDeps } from '../harness/workers.ts'
import { isKnown, type RetriedRequest, Retrier, UNSENT } from './retrier.ts'

/** A transaction with an idempotency key. */
interface Request extends RetriedRequest {
  /** Determines the request digest. */
  readonly variant: number
  readonly body: TransactionRequest
  answer: (TransactionOutcome & { readonly ok: true }) | undefined
  /** The answer as text. */
  reported: string | undefined
  /** Whether the request was repeated after the faults ended and its outcome was known. */
  isConfirmed: boolean
}

const ACCOUNTS: readonly string[] = ['north', 'east', 'south', 'west']
const FLAGS: readonly string[] = ['mark0', 'mark1', 'mark2']
/** Extra keys that add variety to the results. */
const NOTES: readonly string[] = ['note0', 'note1']
const ATTEMPTS_MAX = 5
const TIMEOUT_MS = 4_000
const BEGIN_EVERY_MS = 750

/**
 * Goal: a transaction with an idempotency key runs once, and every retry gets the same answer, even
 * for failed conditions. At most one of two different requests with the same key runs. Method: send
 * each transfer several times through different callers, retry after the faults until its outcome
 * is known, and compare the balances with the answers.
 */
export class IdempotentTransferWorkload {
  readonly #retrier: Retrier<Request>
  #drawn = 0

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
    // One at a time: with short push timeouts, two transactions can abort each other forever.
    if (workers.inFlight === 0) {
      const next =
        requests.find((one) => !isKnown(one)) ?? requests.find(({ isConfirmed }) => !isConfirmed)
      if (next !== undefined) {
        // Repeat a finished request once, to check that the answer stays the same.
        next.isConfirmed = isKnown(next)
        this.#retrier.send(next)
      }
    }
    return workers.inFlight === 0 && requests.every(isKnown)
  }

  get keys(): readonly string[] {
    return ACCOUNTS.map(named)
  }

  check(read: (key: string) => Uint8Array | undefined): void {
    this.#retrier.checkRivals()
    const moved = new Map<string, number>()
    for (const { body, answer } of this.#retrier.requests) {
      if (answer === undefined) continue
      for (const step of answer.committed ? body.steps : body.otherwise) {
        if (step.type !== 'increment') continue
        const key = utf8Text(step.key) ?? ''
        moved.set(key, (moved.get(key) ?? 0) + step.by)
      }
    }
    for (const key of this.keys) {
      const value = read(key)
      const final = value === undefined ? 0 : Number(utf8Text(value))
      const reported = moved.get(key) ?? 0
      if (final !== reported) throw new Violation(`${key} is ${final}; expected ${reported}`)
    }
  }

  #begin(): void {
    const request = this.#draw(this.#retrier.requests.length)
    const isRivalled = this.#retrier.workers.random.below(4) === 0
    this.#retrier.begin(request, isRivalled ? this.#draw(request.id) : undefined)
  }

  #draw(id: number): Request {
    const body = this.#drawBody()
    const none = { answer: undefined, reported: undefined, isConfirmed: false }
    return { ...UNSENT, ...none, id, variant: this.#drawn++, body }
  }

  #drawBody(): TransactionRequest {
    const any = (of: readonly string[]): Uint8Array =>
      utf8(named(of[this.#retrier.workers.random.below(of.length)] as string))
    const by = 1 + this.#retrier.workers.random.below(9)
    const steps: TransactionStep[] = [
      { type: 'increment', key: any(ACCOUNTS), by: -by },
      { type: 'increment', key: any(ACCOUNTS), by }
    ]
    const drawn = this.#retrier.workers.random.below(4)
    if (drawn === 0) return { if: [], steps, otherwise: [] }
    const flag = any(FLAGS)
    const fresh = drawn < 3
    const check = { type: 'exists', key: flag, exists: !fresh } as const
    const toggle: TransactionStep = fresh
      ? { type: 'put', key: flag, value: utf8(`m${this.#drawn}`) }
      : { type: 'delete', key: flag }
    const otherwise: TransactionStep[] = [
      { type: 'get', key: flag },
      { type: 'get', key: any(ACCOUNTS) }
    ]
    // Half of the `otherwise` branches write.
    if (this.#retrier.workers.random.below(2) === 0) {
      otherwise.push({ type: 'increment', key: any(ACCOUNTS), by: 100 })
    }
    const note = any(NOTES)
    if (this.#retrier.workers.random.below(2) === 0) steps.push({ type: 'get', key: note })
    else steps.push({ type: 'put', key: note, value: utf8(`n${by}`) })
    return { if: [check], steps: [...steps, toggle, { type: 'get', key: flag }], otherwise }
  }

  #send(request: Request, caller: Caller, done: () => void): void {
    const { id, variant, body } = request
    const { process, random } = this.#retrier.workers
    const idempotency = {
      key: utf8(`transfer ${id}`),
      digest: new Uint8Array(32).fill(variant & 0xff),
      notAfter: this.#retrier.notAfter
    }
    const deps = contextOf(caller, process, random)
    runTransaction(deps, { ...body, idempotency }, { timeoutMs: TIMEOUT_MS }, (outcome) => {
      this.#checkOutcome(request, outcome)
      done()
    })
  }

  #checkOutcome(request: Request, outcome: TransactionOutcome): void {
    const { id, reported, rival } = request
    if (!outcome.ok) {
      const { code } = outcome.failure
      if (code !== 'idempotency_reused') return
      if (request.answer !== undefined)
        throw new Violation(`transfer ${id} was rejected after it ran`)
      if (rival === undefined) throw new Violation(`transfer ${id} was refused without a rival`)
      request.reused = true
      return
    }
    const text = textOf(outcome)
    if (reported !== undefined && reported !== text) {
      throw new Violation(`transfer ${id} was answered with ${reported}, then with ${text}`)
    }
    if (request.reused) throw new Violation(`transfer ${id} ran after it was rejected as reused`)
    if (rival?.answer !== undefined) throw new Violation(`transfer ${id} and its rival both ran`)
    request.reported = text
    request.answer = outcome
  }
}

const named = (name: string): string => `transfers/${name}`

function textOf(outcome: TransactionOutcome & { readonly ok: true }): string {
  const { id, committed, failed, results } = outcome
  const wrote = id === undefined ? '' : `${id.session}-${id.seq}-${id.anchor}`
  return JSON.stringify({ wrote, committed, failed, results: results.map(resultText) })
}

function resultText(result: StepResult): string {
  if (result.type !== 'got') return JSON.stringify(result)
  const { record } = result
  if (record === undefined) return 'nothing'
  return `${utf8Text(record.value)} at ${record.revision}`
}
