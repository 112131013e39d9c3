import type { Random } from '../../../src/base/platform/random.ts'
import { type Add, checkSet, type SetRead, violationsOf } from '../../support/checkers/set/set.ts'
import { type Caller, type KeyResult, sendOnce, sendUntilOk } from '../callers.ts'

/** Half of the reads choose among this many newest elements. */
const RECENT = 50

/** The set workload, with one key per element. An element that was visible must never disappear. */
export class Elements {
  readonly #prefix: string
  readonly #random: Random
  readonly #adds: Add[] = []
  readonly #reads: SetRead[] = []
  readonly counts = { ok: 0, failed: 0, unknown: 0 }

  constructor(prefix: string, random: Random) {
    this.#prefix = prefix
    this.#random = random
  }

  get acknowledged(): { readonly key: string; readonly value: string }[] {
    const successes = this.#adds.filter(({ outcome }) => outcome === 'ok')
    return successes.map(({ element }) => ({ key: element, value: valueAt(element) }))
  }

  /** Sends one request and returns its error code, or '' on success. */
  step(caller: Caller): Promise<string> {
    if (this.#adds.length === 0 || this.#random.below(2) === 0) return this.#add(caller)
    const recent = Math.min(RECENT, this.#adds.length)
    const back = this.#random.below(this.#random.below(2) === 0 ? recent : this.#adds.length)
    return this.#read(caller, this.#adds.at(-1 - back)?.element ?? '')
  }

  /** Reads every element and returns any problems. */
  async finish(caller: Caller): Promise<string[]> {
    const problems: string[] = []
    for (const { element } of this.#adds) {
      const code = await this.#read(caller, element, sendUntilOk)
      if (code !== '') problems.push(`${element} cannot be read on a healthy cluster: ${code}`)
    }
    return problems
  }

  /** Returns the anomalies. Call `finish` first. */
  check(): string[] {
    return violationsOf(checkSet(this.#adds, this.#reads, 'keys'))
  }

  async #add(caller: Caller): Promise<string> {
    const element = `${this.#prefix}/${this.#adds.length}`
    const called = performance.now()
    const at = this.#adds.length
    const add = { client: caller.name, element, called }
    // Record the add first, so that concurrent reads can choose the element.
    this.#adds.push({ ...add, returned: undefined, outcome: 'unknown' })
    const call = { type: 'put', value: valueAt(element) } as const
    const { outcome, code } = await caller.send({ key: element, call, consistency: 'strong' })
    this.counts[outcome.type]++
    const returned = outcome.type === 'unknown' ? undefined : performance.now()
    this.#adds[at] = { ...add, returned, outcome: outcome.type }
    return code
  }

  async #read(caller: Caller, element: string, send = sendOnce): Promise<string> {
    const called = performance.now()
    const request = { key: element, call: { type: 'get' }, consistency: 'strong' } as const
    const { outcome, code } = await send(caller, request)
    this.counts[outcome.type]++
    if (outcome.type !== 'ok') return code
    const elements = elementsIn(element, outcome.answer)
    const read = { client: caller.name, called, returned: performance.now(), elements }
    this.#reads.push({ ...read, queried: new Set([element]) })
    return code
  }
}

export const valueAt = (element: string): string => `value of ${element}`

/** A wrong value is reported as an element that was never added. */
function elementsIn(
  element: string,
  answer: Extract<KeyResult['outcome'], { type: 'ok' }>['answer']
): string[] {
  if (answer.type !== 'value') return []
  return [answer.value === valueAt(element) ? element : `${element} with ${answer.value}`]
}
