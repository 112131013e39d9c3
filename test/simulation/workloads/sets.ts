import { utf8, utf8Text } from '../../../src/protocol/bytes.ts'
import type { DataOperation } from '../../../src/protocol/key-operation.ts'
import type { CallOperation, CallOutcome } from '../../../src/routing/types.ts'
import type { SimulatedCluster } from '../../../src/simulation/cluster.ts'
import { Violation } from '../../../src/simulation/violation.ts'
import { type Add, checkSet, type SetRead, wrongOf } from '../checkers/set.ts'
import type { Caller } from '../harness/callers.ts'
import { callersOf, Workers, type WorkloadDeps } from '../harness/workers.ts'

const TIMEOUT_MS = 4_000
/** Of an element, on average. */
const ADD_EVERY_MS = 200
const READ_EVERY_MS = 500
/** Of a read while there are faults; the last one looks for all. */
const KEYS_PER_READ_MAX = 6
/** Updates of the list that met another one first. */
const TRIES_MAX = 8
const LIST = utf8('list')

/** What a call came to: `conflict` and `failed` are sure to have done nothing. */
type CallResult =
  | { readonly type: 'read'; readonly text: string; readonly revision: number }
  | { readonly type: 'written' | 'conflict' | 'failed' | 'unknown' }

/**
 * Goal: nothing that was added is ever lost, and nothing comes of itself, however long ago it was
 * written: hot keys are overwritten soon, and hide what a store forgot. Method: two sets that only
 * grow, one a key for each element, the other one list that many update by compare-and-set; read
 * under faults, and whole in the end.
 */
export class SetWorkload {
  readonly #workers: Workers
  readonly #adds: Add[] = []
  readonly #reads: SetRead[] = []
  readonly #listAdds: Add[] = []
  readonly #listReads: SetRead[] = []
  #drawn = 0

  constructor(cluster: SimulatedCluster, deps: WorkloadDeps) {
    this.#workers = new Workers(callersOf(cluster, deps.process), deps)
  }

  /** Calls made. */
  get calls(): number {
    return this.#workers.calls
  }

  get inFlight(): number {
    return this.#workers.inFlight
  }

  start(): void {
    this.#workers.every(ADD_EVERY_MS, () => this.#add())
    this.#workers.every(READ_EVERY_MS, () => this.#read())
  }

  /** Adds nothing more. */
  stop(): void {
    this.#workers.isRunning = false
  }

  /** Looks for every element. Requires: stopped, nothing in flight, and no faults. */
  readAll(): void {
    const { first } = this.#workers
    const elements = [...new Set(this.#adds.map(({ element }) => element))]
    // A few at a time: a client takes only so many.
    const next = (): void => {
      const some = elements.splice(0, 50)
      if (some.length > 0) this.#readKeys(first, some, next)
    }
    next()
    this.#readList(first, () => {})
  }

  /** Throws Violation. Requires: `readAll`, and nothing in flight. */
  check(): void {
    for (const [name, verdict] of [
      ['keys', checkSet(this.#adds, this.#reads, 'keys')],
      ['a list', checkSet(this.#listAdds, this.#listReads, 'list')]
    ] as const) {
      const [violation] = wrongOf(verdict)
      if (violation !== undefined) throw new Violation(`the set of ${name}: ${violation}`)
      if (verdict.neverRead.length > 0) {
        throw new Violation(`the set of ${name} could not be read: ${verdict.neverRead[0]}`)
      }
    }
  }

  #add(): void {
    const element = `e${this.#drawn++}`
    const caller = this.#workers.randomCaller()
    const called = this.#workers.now
    if (this.#workers.random.below(4) === 0) this.#append({ caller, element, called }, TRIES_MAX)
    else {
      const operation = { type: 'put', key: keyOf(element), value: utf8('here') } as const
      this.#call(caller, mutation(operation), (result) => {
        this.#adds.push(this.#ended({ caller, element, called }, result))
      })
    }
  }

  /** Reads the list and puts it back with the element behind, if nobody else did meanwhile. */
  #append(adding: Adding, tries: number): void {
    const { caller, element } = adding
    const end = (result: CallResult): void => void this.#listAdds.push(this.#ended(adding, result))
    this.#readList(caller, (list) => {
      if (list.type !== 'read') {
        end({ type: 'failed' })
        return
      }
      const text = list.text === '' ? element : `${list.text} ${element}`
      const { revision: ifRevision } = list
      const operation = { type: 'put', key: LIST, value: utf8(text), ifRevision } as const
      this.#call(caller, mutation(operation), (result) => {
        const again = result.type === 'conflict' && tries > 0 && this.#workers.isRunning
        if (again) this.#append(adding, tries - 1)
        else end(result)
      })
    })
  }

  #ended({ caller, element, called }: Adding, { type }: CallResult): Add {
    const outcome = type === 'written' ? 'ok' : type === 'unknown' ? 'unknown' : 'failed'
    const returned = outcome === 'unknown' ? undefined : this.#workers.now
    return { client: caller.name, element, called, returned, outcome }
  }

  #read(): void {
    if (this.#workers.random.below(3) === 0) {
      this.#readList(this.#workers.randomCaller(), () => {})
      return
    }
    const count = Math.min(this.#drawn, 1 + this.#workers.random.below(KEYS_PER_READ_MAX))
    const drawn = Array.from({ length: count }, () => `e${this.#workers.random.below(this.#drawn)}`)
    this.#readKeys(this.#workers.randomCaller(), [...new Set(drawn)], () => {})
  }

  /** Each key is a get of its own; those that are not answered are not asked for. */
  #readKeys(caller: Caller, elements: readonly string[], done: () => void): void {
    const called = this.#workers.now
    const queried = new Set<string>()
    const present: string[] = []
    let left = elements.length
    for (const element of elements) {
      this.#call(caller, get(keyOf(element)), (result) => {
        if (result.type === 'read') queried.add(element)
        if (result.type === 'read' && result.revision > 0) present.push(element)
        if (--left > 0) return
        const read = {
          client: caller.name,
          called,
          returned: this.#workers.now,
          elements: present,
          asked: queried
        }
        this.#reads.push(read)
        done()
      })
    }
  }

  #readList(caller: Caller, done: (result: CallResult) => void): void {
    const called = this.#workers.now
    this.#call(caller, get(LIST), (result) => {
      if (result.type === 'read') {
        const elements = result.text === '' ? [] : result.text.split(' ')
        this.#listReads.push({ client: caller.name, called, returned: this.#workers.now, elements })
      }
      done(result)
    })
  }

  #call(caller: Caller, operation: CallOperation, done: (result: CallResult) => void): void {
    this.#workers.call(caller, { operation, timeoutMs: TIMEOUT_MS }, (outcome) => {
      done(resultOf(outcome))
    })
  }
}

interface Adding {
  readonly caller: Caller
  readonly element: string
  readonly called: number
}

const keyOf = (element: string): Uint8Array => utf8(`set/${element}`)

const get = (key: Uint8Array): CallOperation => ({ kind: 'get', key, consistency: 'strong' })

const mutation = (operation: DataOperation): CallOperation => ({ kind: 'mutate', operation })

function resultOf(outcome: CallOutcome): CallResult {
  if (!outcome.ok) return { type: outcome.failure.outcome === 'unknown' ? 'unknown' : 'failed' }
  if (outcome.kind === 'get') {
    const { record } = outcome
    if (record === undefined) return { type: 'read', text: '', revision: 0 }
    return { type: 'read', text: utf8Text(record.value) ?? '?', revision: record.revision }
  }
  if (outcome.kind !== 'mutate') throw new Violation(`a put was answered as ${outcome.kind}`)
  const { type } = outcome.result
  if (type === 'written' || type === 'conflict') return { type }
  throw new Violation(`a put was answered with ${JSON.stringify(outcome.result)}`)
}
