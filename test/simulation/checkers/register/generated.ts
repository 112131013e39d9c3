import type { Random } from '../../../../src/base/platform/random.ts'
import type { Operation, Outcome } from '../../../support/checkers/register/linearizable.ts'
import type { Answer, Call } from '../../../support/checkers/register/register.ts'

export interface Shape {
  readonly clients: number
  readonly operations: number
  readonly unknownPercent: number
  readonly failedPercent: number
}

interface Running {
  readonly client: string
  readonly called: number
  readonly call: Call
  status: 'ok' | 'failed' | 'unknown'
  answer: Answer | undefined
}

/**
 * Generates a linearizable history of one key. Deliberately shares no logic with register.ts, so
 * that the two implementations check each other.
 */
export function correctHistory(random: Random, shape: Shape): Operation[] {
  const store = new Store(random)
  const history: Operation[] = []
  /** The current operation of each client; undefined if the client is idle. */
  const running: (Running | undefined)[] = new Array(shape.clients).fill(undefined)
  /** Unknown operations that may still take effect. */
  const delayed: Call[] = []
  let time = 0
  let started = 0
  while (started < shape.operations || running.some((r) => r !== undefined)) {
    time++
    if (delayed.length > 0 && random.below(4) === 0) {
      const [call] = delayed.splice(random.below(delayed.length), 1)
      if (call !== undefined) store.apply(call)
    }
    const at = random.below(shape.clients)
    const operation = running[at]
    if (operation === undefined) {
      if (started === shape.operations) continue
      started++
      running[at] = begin(random, shape, { client: `c${at}`, called: time, call: store.choose() })
    } else if (operation.status === 'ok' && operation.answer === undefined) {
      operation.answer = store.apply(operation.call)
    } else {
      if (operation.status === 'unknown') delayed.push(operation.call)
      history.push(finished(operation, time))
      running[at] = undefined
    }
  }
  return history
}

function begin(
  random: Random,
  shape: Shape,
  start: Pick<Running, 'client' | 'called' | 'call'>
): Running {
  const drawn = random.below(100)
  const unknown = drawn < shape.unknownPercent
  const failed = !unknown && drawn < shape.unknownPercent + shape.failedPercent
  return { ...start, status: unknown ? 'unknown' : failed ? 'failed' : 'ok', answer: undefined }
}

function finished({ client, called, call, status, answer }: Running, returned: number): Operation {
  const outcome: Outcome =
    status === 'ok' && answer !== undefined
      ? { type: 'ok', answer }
      : { type: status === 'failed' ? 'failed' : 'unknown' }
  return { client, key: 'k', called, returned, call, outcome }
}

/** A single key. Its revisions skip numbers, as if other keys were written too. */
export class Store {
  readonly #random: Random
  #value: string | undefined
  #revision = 0
  #counter = 0
  #drawn = 0

  constructor(random: Random) {
    this.#random = random
  }

  /** Returns a random next call. */
  choose(): Call {
    const when = this.#condition()
    const kind = this.#random.below(11)
    if (kind < 4) return { type: 'get' }
    if (kind < 7) return { type: 'put', value: this.#fresh(), ...when }
    if (kind < 8) return { type: 'delete', ...when }
    if (kind < 9) return { type: 'touch', ...when }
    return { type: 'increment', by: this.#random.below(3) + 1, ...when }
  }

  apply(call: Call): Answer {
    if (call.type !== 'get' && call.ifRevision !== undefined) {
      const revision = this.#value === undefined ? 0 : this.#revision
      if (call.ifRevision !== revision) return { type: 'conflict', revision }
    }
    if (call.type === 'put') return { type: 'written', revision: this.#write(call.value) }
    if (call.type === 'increment') return this.#increment(call.by)
    if (this.#value === undefined) return { type: 'absent' }
    if (call.type === 'delete') return { type: 'deleted', revision: this.#write(undefined) }
    if (call.type === 'touch') return { type: 'written', revision: this.#write(this.#value) }
    return { type: 'value', value: this.#value, revision: this.#revision }
  }

  #increment(by: number): Answer {
    const before = this.#value === undefined ? 0 : Number(this.#value)
    if (!Number.isInteger(before)) return { type: 'not-a-number' }
    const revision = this.#write(String(before + by))
    return { type: 'counted', value: before + by, revision }
  }

  #write(value: string | undefined): number {
    this.#counter += 1 + this.#random.below(3)
    this.#value = value
    this.#revision = this.#counter
    return this.#counter
  }

  /** Returns a number (so that increments can succeed), a unique string or a repeated string. */
  #fresh(): string {
    const kind = this.#random.below(4)
    if (kind === 0) return 'same'
    return kind < 3 ? String(this.#random.below(100)) : `v${this.#drawn++}`
  }

  #condition(): { ifRevision?: number } {
    const kind = this.#random.below(6)
    if (kind === 0) return { ifRevision: this.#revision }
    if (kind === 1) return { ifRevision: Math.max(0, this.#revision - this.#random.below(3)) }
    return {}
  }
}
