import type { Random } from '../../../src/base/platform/random.ts'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { Check } from '../../../src/base/protocol/commit/transaction.ts'
import type { DataOperation } from '../../../src/base/protocol/keys/operation.ts'
import type {
  CallOperation,
  CallOutcome,
  Decision
} from '../../../src/client/routing/calls/types.ts'
import type { Process } from '../../../src/testing/simulation/simulator.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import { type BankRead, checkBank, type Transfer } from '../../support/checkers/bank/bank.ts'
import { checkListAppend } from '../../support/checkers/list-append/list-append.ts'
import type { Step, Transaction } from '../../support/checkers/list-append/transactions.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { type Caller, clientCaller, HttpCaller, KILLED, withChecks } from '../harness/callers.ts'
import type { Shape } from '../harness/shape.ts'
import type { Workload, WorkloadDeps } from '../harness/workers.ts'
import { PresenceWorkloads } from './presence.ts'

const TIMEOUT_MS = 4_000
/** Maximum pause between two transactions of a caller. Each run draws one value. */
const PAUSES_MS_MAX = [50, 300] as const
const LISTS_MAX = 5
/** A longer list is replaced by a new one. */
const ELEMENTS_MAX = 40
const ACCOUNTS: readonly string[] = ['ann', 'bob', 'cyd', 'dee']

interface KeyRead {
  readonly key: string
  readonly text: string
  /** 0 if the key was absent. */
  readonly revision: number
  readonly applied: number
  readonly absentSince: number
}

type Completion = Decision | { readonly type: 'failed' | 'unknown' }

/**
 * Goal: transactions and single-key operations are strictly serializable. Method: a list-append
 * workload checked for dependency cycles, and bank transfers that must preserve the total.
 */
export class TransactionWorkload implements Workload {
  readonly #cluster: SimulatedCluster
  readonly #callers: readonly Caller[]
  readonly #random: Random
  readonly #process: Process
  readonly #history: Transaction[] = []
  readonly #bank: (Transfer | BankRead)[] = []
  readonly #pauseMsMax: number
  readonly #lists: string[]
  /** Only this many of the newest lists are in use. */
  readonly #listsMax: number
  readonly #presence: PresenceWorkloads
  #working = true
  #calls = 0
  #inFlight = 0
  #drawn = 0

  constructor(
    cluster: SimulatedCluster,
    { random, process, shape }: WorkloadDeps & { shape: Shape }
  ) {
    const callers = [...cluster.clients.map(clientCaller), new HttpCaller(cluster, process)]
    this.#cluster = cluster
    this.#callers = callers.map((caller) => withChecks(cluster, caller))
    this.#random = random
    this.#process = process
    this.#pauseMsMax = PAUSES_MS_MAX[random.below(2)] as number
    this.#listsMax = 2 + random.below(LISTS_MAX - 1)
    this.#lists = Array.from({ length: this.#listsMax }, (_, i) => `list${i}`)
    this.#presence = new PresenceWorkloads(
      this.#callers,
      {
        random: random.fork('fleeting'),
        process
      },
      shape.partitions
    )
  }

  get calls(): number {
    return this.#calls + this.#presence.calls
  }

  get inFlight(): number {
    return this.#inFlight + this.#presence.inFlight
  }

  /** The number of transactions reported as committed and as aborted. */
  get counts(): { readonly committed: number; readonly aborted: number } {
    const of = (outcome: string): number =>
      this.#history.filter((one) => one.outcome === outcome).length
    return { committed: of('ok'), aborted: of('failed') }
  }

  start(): void {
    this.#presence.start()
    for (const caller of this.#callers) {
      const next = (): void => {
        this.#process.timers.after(this.#random.below(this.#pauseMsMax), () => {
          if (this.#working) this.#step(caller, next)
        })
      }
      next()
    }
  }

  stop(): void {
    this.#working = false
    this.#presence.stop()
  }

  readAll(): void {
    const [caller] = this.#callers as [Caller]
    for (const list of this.#lists) this.#readList(caller, list, () => {})
    this.#readBank(caller, true, () => {})
    this.#presence.readAll()
  }

  check(): void {
    const [anomaly] = checkListAppend(this.#history)
    if (anomaly !== undefined) throw new Violation(`transactions: ${anomaly.message}`)
    const last = this.#bank.at(-1)
    if (last?.type !== 'read' || last.outcome !== 'ok') {
      throw new Violation('the accounts cannot be read after the faults ended')
    }
    const opening = new Map(ACCOUNTS.map((account) => [account, 0]))
    const bank = { opening, closing: last.balances, isGuarded: false }
    const [fault] = checkBank(this.#bank, bank)
    if (fault !== undefined) throw new Violation(`the bank: ${fault.message}`)
    this.#presence.check()
  }

  #step(caller: Caller, done: () => void): void {
    const drawn = this.#random.below(12)
    if (drawn < 5) this.#transact(caller, done)
    else if (drawn < 6) this.#readList(caller, this.#list(), done)
    else if (drawn < 7) this.#append(caller, this.#list(), done)
    else if (drawn < 11) this.#transfer(caller, done)
    else this.#readBank(caller, false, done)
  }

  /** Reads some lists and appends to a subset of them. */
  #transact(caller: Caller, done: () => void): void {
    const called = this.#now()
    const lists = this.#some(1 + this.#random.below(3), () => this.#list())
    const appended = lists.filter(() => this.#random.below(3) > 0)
    this.#readAllOf(caller, lists, (observed) => {
      if (observed === undefined) {
        done()
        return
      }
      const elements = new Map(appended.map((list) => [list, `e${++this.#drawn}`]))
      const steps: Step[] = observed.map(readStep)
      for (const [key, element] of elements) steps.push({ type: 'append', key, element })
      const writes = observed.flatMap((one): DataOperation[] => {
        const element = elements.get(one.key)
        if (element === undefined) return []
        const write = put(one.key, withElement(one.text, element))
        // Deleting and recreating a key in one transaction must act like a put.
        return this.#random.below(3) === 0 ? [{ type: 'delete', key: write.key }, write] : [write]
      })
      const completion = (end: Completion): void => {
        this.#record({ caller, called, steps }, end)
        done()
      }
      // Half of the read-only transactions are validated by a second read.
      const isReadOnly = writes.length === 0 && this.#random.below(2) === 0
      if (isReadOnly) this.#validate(caller, observed, completion)
      else this.#commit(caller, { checks: observed.map(revisionCheck), writes }, completion)
    })
  }

  /** A plain read of one list. */
  #readList(caller: Caller, list: string, done: () => void): void {
    const called = this.#now()
    this.#read(caller, list, (observed) => {
      if (observed !== undefined) {
        this.#record(
          { caller, called, steps: [readStep(observed)] },
          { type: 'committed', results: [] }
        )
      }
      done()
    })
  }

  /** A plain append to one list, by compare-and-set. */
  #append(caller: Caller, list: string, done: () => void): void {
    const called = this.#now()
    this.#read(caller, list, (observed) => {
      if (observed === undefined) {
        done()
        return
      }
      const element = `e${++this.#drawn}`
      const operation = {
        ...put(list, withElement(observed.text, element)),
        ifRevision: observed.revision
      }
      this.#call(caller, { kind: 'mutate', operation }, (outcome) => {
        const steps: Step[] = [readStep(observed), { type: 'append', key: list, element }]
        this.#record({ caller, called, steps }, completionOfPut(outcome))
        done()
      })
    })
  }

  /** Either two blind increments, or a read followed by conditional puts. */
  #transfer(caller: Caller, done: () => void): void {
    const called = this.#now()
    const [from = '', to = ''] = this.#some(2, () => this.#account())
    if (to === '') {
      done()
      return
    }
    const amount = 1 + this.#random.below(9)
    const record = (completion: Completion): void => {
      const outcome = outcomeOf(completion)
      const returned = outcome === 'unknown' ? undefined : this.#now()
      const transfer = { type: 'transfer', from, to, amount } as const
      this.#bank.push({ ...transfer, client: caller.name, called, returned, outcome })
      done()
    }
    if (this.#random.below(2) === 0) {
      const writes = [increment(from, -amount), increment(to, amount)]
      this.#commit(caller, { checks: [], writes }, record)
      return
    }
    this.#readAllOf(caller, [from, to], (observed) => {
      if (observed === undefined) {
        done()
        return
      }
      const writes = observed.map(({ key, text }) => {
        return put(key, String(Number(text) + (key === from ? -amount : amount)))
      })
      this.#commit(caller, { checks: observed.map(revisionCheck), writes }, record)
    })
  }

  #readBank(caller: Caller, retries: boolean, done: () => void): void {
    const called = this.#now()
    this.#readAllOf(caller, ACCOUNTS, (observed) => {
      if (observed === undefined) {
        done()
        return
      }
      const balances = new Map(observed.map(({ key, text }) => [key, Number(text)]))
      this.#validate(caller, observed, (completion) => {
        if (completion.type === 'committed') {
          const read = { type: 'read', client: caller.name, called, returned: this.#now() } as const
          this.#bank.push({ ...read, outcome: 'ok', balances })
        } else if (retries) this.#readBank(caller, retries, done)
        if (!retries || completion.type === 'committed') done()
      })
    })
  }

  /** Double collect: values that are unchanged between two reads coexisted between them. */
  #validate(
    caller: Caller,
    observed: readonly KeyRead[],
    completion: (completion: Completion) => void
  ): void {
    const keys = observed.map(({ key }) => key)
    this.#readAllOf(caller, keys, (again) => {
      if (again === undefined) {
        completion({ type: 'failed' })
        return
      }
      const moved = observed.some((first, i) => {
        const second = again[i] as KeyRead
        if (first.revision !== second.revision) return true
        return first.revision === 0 && second.absentSince > first.applied
      })
      completion(moved ? { type: 'aborted', why: 'moved' } : { type: 'committed', results: [] })
    })
  }

  #commit(
    caller: Caller,
    work: { readonly checks: readonly Check[]; readonly writes: readonly DataOperation[] },
    completion: (completion: Completion) => void
  ): void {
    this.#call(caller, { kind: 'transact', ...work }, (outcome) => {
      if (!outcome.ok) completion(completionOfFailure(outcome))
      else if (outcome.kind === 'transact') completion(outcome.decision)
      else throw new Violation(`a transaction was answered as ${outcome.kind}`)
    })
  }

  /** Reads the keys concurrently. Passes undefined if any read fails. */
  #readAllOf(
    caller: Caller,
    keys: readonly string[],
    done: (observed: readonly KeyRead[] | undefined) => void
  ): void {
    const observed = new Map<string, KeyRead>()
    let left = keys.length
    for (const key of keys) {
      this.#read(caller, key, (one) => {
        if (one !== undefined) observed.set(key, one)
        if (--left > 0) return
        const all = keys.flatMap((each) => observed.get(each) ?? [])
        done(all.length === keys.length ? all : undefined)
      })
    }
  }

  #read(caller: Caller, key: string, done: (observed: KeyRead | undefined) => void): void {
    const get = { kind: 'get', key: utf8(`ledger/${key}`), consistency: 'strong' } as const
    this.#call(caller, get, (outcome) => {
      if (!outcome.ok || outcome.kind !== 'get') done(undefined)
      else {
        const { record, applied, absentSince = Number.POSITIVE_INFINITY } = outcome
        const text = record === undefined ? '' : (utf8Text(record.value) ?? '?')
        done({ key, text, revision: record?.revision ?? 0, applied, absentSince })
      }
    })
  }

  #call(caller: Caller, operation: CallOperation, done: (outcome: CallOutcome) => void): void {
    this.#calls++
    this.#inFlight++
    const end = (outcome: CallOutcome): void => {
      this.#inFlight--
      done(outcome)
    }
    caller.call(operation, TIMEOUT_MS, end, () => end(KILLED))
  }

  #record(
    {
      caller,
      called,
      steps
    }: {
      readonly caller: Caller
      readonly called: number
      readonly steps: readonly Step[]
    },
    completion: Completion
  ): void {
    const outcome = outcomeOf(completion)
    const returned = outcome === 'unknown' ? undefined : this.#now()
    this.#history.push({ client: caller.name, called, returned, outcome, steps })
    for (const step of steps) {
      if (step.type === 'read' && step.elements.length > ELEMENTS_MAX) this.#retire(step.key)
    }
  }

  #retire(list: string): void {
    const at = this.#lists.lastIndexOf(list)
    if (at >= this.#lists.length - this.#listsMax) this.#lists.push(`list${this.#lists.length}`)
  }

  /** Returns a random list among those in use. */
  #list(): string {
    return this.#lists[this.#lists.length - 1 - this.#random.below(this.#listsMax)] as string
  }

  #account(): string {
    return ACCOUNTS[this.#random.below(ACCOUNTS.length)] as string
  }

  /** Draws up to `count` distinct values. */
  #some(count: number, draw: () => string): readonly string[] {
    return [...new Set(Array.from({ length: count }, draw))]
  }

  #now(): number {
    return this.#cluster.sim.now
  }
}

function put(key: string, text: string): DataOperation {
  return { type: 'put', key: utf8(`ledger/${key}`), value: utf8(text) }
}

function increment(key: string, by: number): DataOperation {
  return { type: 'increment', key: utf8(`ledger/${key}`), by }
}

function revisionCheck({ key, revision }: KeyRead): Check {
  return { type: 'revision', key: utf8(`ledger/${key}`), revision }
}

function readStep({ key, text }: KeyRead): Step {
  return { type: 'read', key, elements: text === '' ? [] : text.split(' ') }
}

function withElement(text: string, element: string): string {
  return text === '' ? element : `${text} ${element}`
}

function completionOfFailure({ failure }: CallOutcome & { ok: false }): Completion {
  return { type: failure.outcome === 'unknown' ? 'unknown' : 'failed' }
}

function completionOfPut(outcome: CallOutcome): Completion {
  if (!outcome.ok) return completionOfFailure(outcome)
  const isDone = outcome.kind === 'mutate' && outcome.result.type === 'written'
  return isDone ? { type: 'committed', results: [] } : { type: 'failed' }
}

function outcomeOf({ type }: Completion): Transaction['outcome'] {
  if (type === 'committed') return 'ok'
  return type === 'unknown' ? 'unknown' : 'failed'
}
