import type { Random } from '../../../../src/base/platform/random.ts'
import type { Step, Transaction } from '../../../support/checkers/list-append/transactions.ts'

export interface TransactionsShape {
  readonly clients: number
  readonly transactions: number
  readonly keys: number
  readonly stepsMax: number
  readonly unknownPercent: number
  readonly failedPercent: number
  /**
   * Which reads a commit validates: all, only those of keys that it appends to, or none. The last
   * two model weaker isolation levels.
   */
  readonly checked: 'all' | 'appended' | 'nothing'
}

interface Running {
  readonly client: string
  readonly called: number
  /** The steps to run. The reads have no elements yet. */
  readonly plan: readonly Step[]
  readonly status: 'ok' | 'failed' | 'unknown'
  /** Whether all steps and the commit happen at one instant. */
  readonly atOnce: boolean
  /** Whether the commit, if any, happens after the client gave up. */
  readonly isLate: boolean
  done: Step[]
  /** The length of each list when it was first read. */
  readonly found: Map<string, number>
  tries: number
  state: 'running' | 'committed' | 'refused'
}

/** A transaction fails after this many conflicts. */
const TRIES_MAX = 4

/**
 * Generates a history of a store with optimistic concurrency control, which is strictly
 * serializable if `checked` is 'all'. A transaction buffers its appends, and commits atomically if
 * its reads are still valid; otherwise it retries. An unknown transaction may commit late or never.
 * A failed transaction never commits, and its reads may be inconsistent.
 */
export function generateTransactions(random: Random, shape: TransactionsShape): Transaction[] {
  const lists = new Lists(shape.checked)
  const history: Transaction[] = []
  const running = new Array<Running | undefined>(shape.clients).fill(undefined)
  /** Unknown transactions that may still commit. */
  const delayed: Running[] = []
  let time = 0
  let started = 0
  while (started < shape.transactions || running.some((one) => one !== undefined)) {
    time += random.below(3)
    if (delayed.length > 0 && random.below(4) === 0) {
      const [late] = delayed.splice(random.below(delayed.length), 1)
      if (late !== undefined) lists.commit(late)
    }
    const at = random.below(shape.clients)
    const one = running[at]
    if (one === undefined) {
      if (started === shape.transactions) continue
      running[at] = begin(random, shape, { client: `c${at}`, called: time, id: started++ })
    } else if (one.state === 'running') {
      advance(lists, one)
    } else {
      if (one.status === 'unknown' && one.state !== 'committed') delayed.push(one)
      history.push(finished(one, time))
      running[at] = undefined
    }
  }
  return history
}

function begin(
  random: Random,
  shape: TransactionsShape,
  { client, called, id }: { readonly client: string; readonly called: number; readonly id: number }
): Running {
  const drawn = random.below(100)
  const isUnknown = drawn < shape.unknownPercent
  const isFailed = !isUnknown && drawn < shape.unknownPercent + shape.failedPercent
  const plan = Array.from({ length: 1 + random.below(shape.stepsMax) }, (_, i): Step => {
    const key = `k${random.below(shape.keys)}`
    const isRead = random.below(2) === 0
    return isRead
      ? { type: 'read', key, elements: [] }
      : { type: 'append', key, element: `${id}.${i}` }
  })
  return {
    client,
    called,
    plan,
    status: isUnknown ? 'unknown' : isFailed ? 'failed' : 'ok',
    atOnce: random.below(2) === 0,
    isLate: isUnknown && random.below(2) === 0,
    done: [],
    found: new Map(),
    tries: 0,
    state: 'running'
  }
}

function advance(lists: Lists, one: Running): void {
  do {
    const step = one.plan[one.done.length]
    if (step !== undefined) one.done.push(step.type === 'append' ? step : lists.read(one, step.key))
    else {
      lists.end(one)
      return
    }
  } while (one.atOnce)
}

class Lists {
  readonly #lists = new Map<string, readonly string[]>()
  readonly #checked: TransactionsShape['checked']

  constructor(checked: TransactionsShape['checked']) {
    this.#checked = checked
  }

  read(one: Running, key: string): Step {
    const list = this.#lists.get(key) ?? []
    // The commit validates the first read of each key.
    if (!one.found.has(key)) one.found.set(key, list.length)
    const mine = one.done.flatMap((step) =>
      step.type === 'append' && step.key === key ? [step.element] : []
    )
    return { type: 'read', key, elements: [...list, ...mine] }
  }

  /** Commits, retries or fails the transaction after its last step. */
  end(one: Running): void {
    one.tries++
    if (one.status === 'failed' || one.isLate) one.state = 'refused'
    else if (this.commit(one)) one.state = 'committed'
    else if (one.tries < TRIES_MAX) {
      one.done = []
      one.found.clear()
    } else one.state = 'refused'
  }

  /** Returns false if a validated read is out of date. */
  commit({ found, done }: Running): boolean {
    const appended = new Set(done.filter(({ type }) => type === 'append').map(({ key }) => key))
    for (const [key, length] of found) {
      if (this.#checked === 'nothing') break
      if (this.#checked === 'appended' && !appended.has(key)) continue
      if ((this.#lists.get(key)?.length ?? 0) !== length) return false
    }
    for (const step of done) {
      if (step.type === 'read') continue
      this.#lists.set(step.key, [...(this.#lists.get(step.key) ?? []), step.element])
    }
    return true
  }
}

function finished({ client, called, status, state, done }: Running, now: number): Transaction {
  const outcome = status === 'ok' && state !== 'committed' ? 'failed' : status
  const returned = outcome === 'unknown' ? undefined : now
  return { client, called, returned, outcome, steps: done }
}
