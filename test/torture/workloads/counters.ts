import type { Random } from '../../../src/base/platform/random.ts'
import { checkCounter, type Increment } from '../../support/checkers/counter.ts'
import { type Caller, type KeyRequest, sendOnce, sendUntilOk } from '../callers.ts'

/** An increment with an idempotency key. Any node may receive the retries. */
interface Request {
  readonly id: number
  readonly counter: string
  readonly by: number
  /** All successful responses, which must be identical. */
  readonly answers: { readonly value: number; readonly revision: number }[]
}

const COUNTERS = 3
/** Number of recent requests that are candidates for a resend. */
const RECENT_MAX = 20

/**
 * The counter workload. Half of the HTTP increments have an idempotency key and are resent by
 * random callers, even after they succeeded. Each increment must be applied only once.
 */
export class Counters {
  readonly #prefix: string
  readonly #random: Random
  readonly #plain = new Map<string, Increment[]>()
  readonly #requests: Request[] = []
  readonly #finals = new Map<string, number>()
  readonly counts = { ok: 0, failed: 0, unknown: 0 }

  constructor(prefix: string, random: Random) {
    this.#prefix = prefix
    this.#random = random
    for (let i = 0; i < COUNTERS; i++) this.#plain.set(`${prefix}${i}`, [])
  }

  /** Sends one request and returns its error code, or '' on success. */
  step(caller: Caller): Promise<string> {
    const counter = [...this.#plain.keys()][this.#random.below(COUNTERS)] ?? ''
    const by = 1 + this.#random.below(3)
    if (!caller.name.startsWith('http') || this.#random.below(2) === 0) {
      return this.#add(caller, counter, by)
    }
    const recent = this.#requests.slice(-RECENT_MAX)
    const resend = recent[this.#random.below(2 * RECENT_MAX)]
    if (resend !== undefined) return this.#send(caller, resend)
    const request = { id: this.#requests.length, counter, by, answers: [] }
    this.#requests.push(request)
    return this.#send(caller, request)
  }

  /** Completes all idempotent requests, reads the final values, and returns any problems. */
  async finish(caller: Caller): Promise<string[]> {
    const problems: string[] = []
    for (const request of this.#requests) {
      if (request.answers.length === 0) await this.#send(caller, request, sendUntilOk)
      if (request.answers.length === 0) problems.push(`request ${request.id} never succeeded`)
    }
    for (const counter of this.#plain.keys()) {
      const keyRequest = { key: counter, call: { type: 'get' }, consistency: 'strong' } as const
      const { outcome, code } = await sendUntilOk(caller, keyRequest)
      const answer = outcome.type === 'ok' ? outcome.answer : undefined
      if (answer?.type === 'value') this.#finals.set(counter, Number(answer.value))
      else if (answer?.type === 'absent') this.#finals.set(counter, 0)
      else problems.push(`${counter} cannot be read on a healthy cluster: ${code}`)
    }
    return problems
  }

  /** Returns the anomalies. Call `finish` first. */
  check(): string[] {
    const inconsistent = this.#requests.flatMap(({ id, answers }) => {
      const different = new Set(answers.map((answer) => JSON.stringify(answer)))
      return different.size > 1
        ? [`request ${id} got different responses: ${[...different].join(', ')}`]
        : []
    })
    const anomalies = [...this.#finals].flatMap(([counter, final]) => {
      const requests = this.#requests.filter((request) => request.counter === counter)
      const increments = [...(this.#plain.get(counter) ?? []), ...requests.map(increment)]
      return checkCounter(increments, final).map((message) => `${counter}: ${message}`)
    })
    return [...inconsistent, ...anomalies]
  }

  async #add(caller: Caller, key: string, by: number): Promise<string> {
    const keyRequest = { key, call: { type: 'increment', by }, consistency: 'strong' } as const
    const { outcome, code } = await caller.send(keyRequest)
    this.counts[outcome.type]++
    this.#plain.get(key)?.push({ client: caller.name, by, outcome })
    return code
  }

  async #send(caller: Caller, request: Request, send = sendOnce): Promise<string> {
    const { counter: key, by } = request
    const idempotencyKey = `${this.#prefix}-${request.id}`
    const call = { type: 'increment', by } as const
    const keyRequest: KeyRequest = { key, call, consistency: 'strong', idempotencyKey }
    const { outcome, code } = await send(caller, keyRequest)
    this.counts[outcome.type]++
    if (outcome.type === 'ok' && outcome.answer.type === 'counted') {
      const { value, revision } = outcome.answer
      request.answers.push({ value, revision })
    }
    return code
  }
}

function increment({ id, by, answers }: Request): Increment {
  const [answer] = answers
  if (answer === undefined) return { client: `request ${id}`, by, outcome: { type: 'unknown' } }
  const outcome = { type: 'ok', answer: { type: 'counted', ...answer } } as const
  return { client: `request ${id}`, by, outcome }
}
