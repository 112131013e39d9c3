import { runTransaction } from '../../../src/operations/transaction.ts'
import type {
  StepResult,
  TransactionOutcome,
  TransactionRequest,
  TransactionStep
} from '../../../src/operations/transaction-steps.ts'
import { utf8, utf8Text } from '../../../src/protocol/bytes.ts'
import type { SimulatedCluster } from '../../../src/simulation/cluster.ts'
import { Violation } from '../../../src/simulation/violation.ts'
import { type Caller, contextOf } from '../harness/callers.ts'
import type { WorkloadDeps } from '../harness/workers.ts'
import { isKnown, type RetriedRequest, Retrier, UNSENT } from './retrier.ts'

/** A transaction under an idempotency key, asked for by whoever likes, as often as they like. */
interface Request extends RetriedRequest {
  /** What its digest is made of. */
  readonly variant: number
  readonly body: TransactionRequest
  answer: (TransactionOutcome & { readonly ok: true }) | undefined
  /** The answer as text. */
  reported: string | undefined
  /** It was asked for when its fate was known and all was calm. */
  isConfirmed: boolean
}

const ACCOUNTS: readonly string[] = ['north', 'east', 'south', 'west']
const FLAGS: readonly string[] = ['mark0', 'mark1', 'mark2']
/** What else is read and written, for the results that it gives. */
const NOTES: readonly string[] = ['note0', 'note1']
const ATTEMPTS_MAX = 5
const TIMEOUT_MS = 4_000
const BEGIN_EVERY_MS = 750

/**
 * Goal: whatever happens to those who ask and to the nodes, a transaction under an idempotency key
 * happens once, over any partitions, all who ask for it hear the same, conditions that did not hold
 * included, and of two requests under one key one never happens. Method: transfers between
 * accounts, blind and under conditions, each sent several times through several callers, some with
 * a rival; after all faults each is sent until its fate is known, and the accounts must hold
 * exactly what the answers say.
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

  /** Requests sent. */
  get attempts(): number {
    return this.#retrier.workers.calls
  }

  start(): void {
    this.#retrier.workers.every(BEGIN_EVERY_MS, () => this.#begin())
  }

  /** Asks for nothing new, and for all whose fate is not known until it is. */
  stop(): void {
    this.#retrier.workers.isRunning = false
  }

  /** Whether every fate is known; asks again where it is not. Requires: stopped, and no faults. */
  get isSettled(): boolean {
    const { requests, workers } = this.#retrier
    // One at a time: where nobody waits long for anybody, two can end each other for ever.
    if (workers.inFlight === 0) {
      const next =
        requests.find((one) => !isKnown(one)) ?? requests.find(({ isConfirmed }) => !isConfirmed)
      if (next !== undefined) {
        // Once more when it is known: the last word must be the first one.
        next.isConfirmed = isKnown(next)
        this.#retrier.send(next)
      }
    }
    return workers.inFlight === 0 && requests.every(isKnown)
  }

  /** Keys whose last values `check` wants. */
  get keys(): readonly string[] {
    return ACCOUNTS.map(named)
  }

  /** Throws Violation. */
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
      if (final !== reported)
        throw new Violation(`${key} holds ${final}, and answers say ${reported}`)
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
    // Of what is done otherwise half is written.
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
      if (request.answer !== undefined) throw new Violation(`transfer ${id} ran, then was reused`)
      if (rival === undefined) throw new Violation(`transfer ${id} was refused without a rival`)
      request.reused = true
      return
    }
    const text = textOf(outcome)
    if (reported !== undefined && reported !== text) {
      throw new Violation(`transfer ${id} was answered with ${reported}, then with ${text}`)
    }
    if (request.reused) throw new Violation(`transfer ${id} was refused as reused, and ran`)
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
