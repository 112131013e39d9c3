import type { Tx, TxnOp } from 'keymesh'
import type { Random } from '../../../src/base/platform/random.ts'
import { checkListAppend } from '../../support/checkers/list-append/list-append.ts'
import type { Step, Transaction } from '../../support/checkers/list-append/transactions.ts'
import { type Caller, sendOnce, sendUntilOk } from '../callers.ts'
import type { CallbackTransactor, Request, TransactionResult } from '../transactors.ts'
import type { StatusTracker, TransactionStatus } from './status-tracker.ts'

/** Few lists are active at a time, so that transactions conflict. */
const LISTS = 4
/** Per transaction. */
const LISTS_TOUCHED_MAX = 3

type Invocation = Pick<Transaction, 'client' | 'called' | 'steps'>

/** The result of a non-transactional read. */
interface ListRead {
  readonly key: string
  /** Undefined if the key does not exist. */
  readonly text: string | undefined
  readonly revision: number
}

/**
 * The list-append workload. It mixes every transaction API with single-key reads and
 * compare-and-set appends. The history must be strictly serializable. A scan counts as a read of
 * every list in its range, present or not, so a phantom shows as a cycle like any other missed write.
 */
export class Lists {
  readonly #prefix: string
  readonly #elementsMax: number
  readonly #random: Random
  readonly #tracker: StatusTracker
  readonly #history: { readonly invocation: Invocation; readonly status: TransactionStatus }[] = []
  readonly #lists: string[] = []
  #elements = 0

  /** A new list is started when an active list is longer than `elementsMax`. */
  constructor(prefix: string, elementsMax: number, random: Random, tracker: StatusTracker) {
    this.#prefix = prefix
    this.#elementsMax = elementsMax
    this.#random = random
    this.#tracker = tracker
    for (let i = 0; i < LISTS; i++) this.#addList()
  }

  /** Runs one transaction and returns its error code, or '' on success. */
  step(caller: Caller): Promise<string> {
    const choice = this.#random.below(10)
    if (choice < 1) return this.#readOne(caller, this.#pickList())
    if (choice < 3) return this.#append(caller, this.#pickList())
    const lists = this.#pickLists()
    if (choice < 4) return this.#snapshot(caller, lists)
    const { transactor } = caller
    if (transactor.type === 'http' || choice < 5) return this.#compareAndSet(caller, lists)
    return this.#runInteractive(caller, transactor, lists)
  }

  /** Reads every list and returns any problems. */
  async finish(caller: Caller): Promise<string[]> {
    const problems: string[] = []
    for (const list of this.#lists) {
      const code = await this.#readOne(caller, list, sendUntilOk)
      if (code !== '') problems.push(`${list} cannot be read on a healthy cluster: ${code}`)
    }
    return problems
  }

  /** Returns the anomalies. Call `finish` first. */
  check(): string[] {
    return checkListAppend(this.history).map(({ message }) => message)
  }

  get history(): Transaction[] {
    return this.#history.map(({ invocation, status }) => ({ ...invocation, ...status }))
  }

  /** Reads one list outside a transaction. */
  async #readOne(caller: Caller, list: string, send = sendOnce): Promise<string> {
    const called = performance.now()
    const { current, code } = await this.#read(caller, list, send)
    if (current !== undefined) this.#record({ caller, called, steps: [readStep(current)] }, OK)
    return code
  }

  /** Appends to one list with a single-key compare-and-set. */
  async #append(caller: Caller, key: string): Promise<string> {
    const called = performance.now()
    const { current, code } = await this.#read(caller, key)
    if (current === undefined) return code
    const element = this.#nextElement()
    const value = withElement(current.text, element)
    const call = { type: 'put', value, ifRevision: current.revision } as const
    const result = await caller.send({ key, call, consistency: 'strong' })
    const { outcome } = result
    const isWritten = outcome.type === 'ok' && outcome.answer.type === 'written'
    const ended = outcome.type === 'unknown' ? 'unknown' : isWritten ? 'committed' : 'failed'
    const steps: Step[] = [readStep(current), { type: 'append', key, element }]
    this.#record({ caller, called, steps }, { outcome: ended, values: [], code: result.code })
    return result.code
  }

  async #snapshot(caller: Caller, lists: readonly string[]): Promise<string> {
    const called = performance.now()
    const result = await caller.transactor.snapshot(lists)
    const steps = result.outcome === 'committed' ? readSteps(lists, result.values) : []
    this.#record({ caller, called, steps }, result)
    return result.code
  }

  /** Appends if the lists are unchanged since they were read; otherwise reads them again. */
  async #compareAndSet(caller: Caller, lists: readonly string[]): Promise<string> {
    const called = performance.now()
    const current: ListRead[] = []
    for (const list of lists) {
      const read = await this.#read(caller, list)
      if (read.current === undefined) return read.code
      current.push(read.current)
    }
    const { request, steps, extraReads } = this.#draw(current)
    const sent = performance.now()
    const result = await caller.transactor.run(request)
    const { outcome, values } = result
    const seen =
      outcome === 'committed' ? readSteps(extraReads, values.slice(-extraReads.length)) : []
    this.#record({ caller, called, steps: [...steps, ...seen] }, result)
    if (outcome === 'refused') {
      const instead = { caller, called: sent, steps: readSteps(lists, values) }
      this.#record(instead, OK)
    }
    return result.code
  }

  /** `extraReads` are the keys that the request reads after its writes. */
  #draw(current: readonly ListRead[]): {
    readonly request: Request
    readonly steps: readonly Step[]
    readonly extraReads: readonly string[]
  } {
    const steps: Step[] = current.map(readStep)
    const writes = current.flatMap(({ key, text }): TxnOp<string>[] => {
      if (this.#random.below(3) === 0) return []
      const element = this.#nextElement()
      steps.push({ type: 'append', key, element })
      const put = { put: key, value: withElement(text, element) }
      // Deleting and recreating a key must have the same result as a put.
      return this.#random.below(3) === 0 ? [{ delete: key }, put] : [put]
    })
    const read = new Set(current.map(({ key }) => key))
    const extraReads = [this.#pickList()].filter((list) => !read.has(list))
    const ops = [...writes, ...extraReads.map((get) => ({ get }))]
    const otherwise = current.map(({ key }) => ({ get: key }))
    const request = { if: current.map((step) => this.#condition(step)), ops, else: otherwise }
    return { request, steps, extraReads }
  }

  /** Lists only grow, so comparing values is equivalent to comparing revisions. */
  #condition({ key, text, revision }: ListRead): Request['if'][number] {
    if (this.#random.below(2) === 0) return { key, revision }
    return text === undefined ? { key, exists: false } : { key, value: text }
  }

  /** Uses an interactive transaction, whose callback may run several times. */
  async #runInteractive(
    caller: Caller,
    transactor: CallbackTransactor,
    lists: readonly string[]
  ): Promise<string> {
    const called = performance.now()
    const attempts: Step[][] = []
    const appended = new Set(lists.filter(() => this.#random.below(3) > 0))
    const scans = this.#random.below(3) > 0
    const read = scans ? this.#rangeAround(lists) : lists
    const result = await transactor.transaction(async (tx) => {
      const steps: Step[] = []
      attempts.push(steps)
      const values = await (scans ? this.#scan(tx, read) : tx.getMany(read))
      steps.push(...readSteps(read, values))
      for (const [i, key] of read.entries()) {
        if (!appended.has(key)) continue
        const element = this.#nextElement()
        steps.push({ type: 'append', key, element })
        tx.put(key, withElement(values[i], element))
      }
    })
    const last = attempts.pop()
    // Attempts that were retried must have no effect.
    for (const steps of attempts) this.#record({ caller, called, steps }, FAILED)
    if (last !== undefined) this.#record({ caller, called, steps: last }, result)
    return result.code
  }

  /** Consecutive lists that include `lists` and one more of the active ones. */
  #rangeAround(lists: readonly string[]): readonly string[] {
    const positions = [...lists, this.#pickList()].map((list) => this.#lists.lastIndexOf(list))
    return this.#lists.slice(Math.min(...positions), Math.max(...positions) + 1)
  }

  /** Returns the values of consecutive lists, as `getMany` would. */
  async #scan(tx: Tx<string>, lists: readonly string[]): Promise<(string | undefined)[]> {
    const range = { prefix: this.#prefix, start: lists[0] as string, end: `${lists.at(-1)}\0` }
    const found = new Map<string, string>()
    for await (const { key, value } of tx.scan({ ...range, reverse: this.#random.below(2) === 0 }))
      found.set(key, value)
    return lists.map((list) => found.get(list))
  }

  async #read(
    caller: Caller,
    key: string,
    send = sendOnce
  ): Promise<{ readonly current?: ListRead; readonly code: string }> {
    const { outcome, code } = await send(caller, {
      key,
      call: { type: 'get' },
      consistency: 'strong'
    })
    if (outcome.type !== 'ok') return { code }
    const { answer } = outcome
    if (answer.type === 'absent') return { current: { key, text: undefined, revision: 0 }, code }
    if (answer.type !== 'value')
      throw new Error(`a read returned the unexpected result ${answer.type}`)
    return { current: { key, text: answer.value, revision: answer.revision }, code }
  }

  #record(
    { caller, called, steps }: Pick<Invocation, 'called' | 'steps'> & { readonly caller: Caller },
    result: TransactionResult
  ): void {
    this.#history.push({
      invocation: { client: caller.name, called, steps },
      status: this.#tracker.track(result)
    })
    for (const step of steps) {
      if (step.type !== 'read' || step.elements.length <= this.#elementsMax) continue
      if (this.#lists.lastIndexOf(step.key) >= this.#lists.length - LISTS) this.#addList()
    }
  }

  /** The keys sort in the order of `#lists`. */
  #addList(): void {
    this.#lists.push(this.#prefix + String(this.#lists.length).padStart(6, '0'))
  }

  #nextElement(): string {
    return `e${++this.#elements}`
  }

  /** Picks one of the active lists. */
  #pickList(): string {
    return this.#lists.at(-1 - this.#random.below(LISTS)) as string
  }

  #pickLists(): readonly string[] {
    const count = 1 + this.#random.below(LISTS_TOUCHED_MAX)
    return [...new Set(Array.from({ length: count }, () => this.#pickList()))]
  }
}

const OK: TransactionResult = { outcome: 'committed', values: [], code: '' }
const FAILED: TransactionResult = { outcome: 'failed', values: [], code: '' }

const elementsOf = (text: string | undefined): string[] => text?.split(' ') ?? []

const readStep = ({ key, text }: Omit<ListRead, 'revision'>): Step => {
  return { type: 'read', key, elements: elementsOf(text) }
}

const readSteps = (keys: readonly string[], values: readonly (string | undefined)[]): Step[] =>
  keys.map((key, i) => readStep({ key, text: values[i] }))

const withElement = (text: string | undefined, element: string): string =>
  text === undefined ? element : `${text} ${element}`
