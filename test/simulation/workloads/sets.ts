import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { DataOperation } from '../../../src/base/protocol/keys/operation.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import { type Add, checkSet, type SetRead, violationsOf } from '../../support/checkers/set/set.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import type { Caller } from '../harness/callers.ts'
import { callersOf, Workers, type Workload, type WorkloadDeps } from '../harness/workers.ts'

const TIMEOUT_MS = 4_000
const ADD_EVERY_MS = 200
const READ_EVERY_MS = 500
/** Does not apply to the final read, which covers all keys. */
const KEYS_PER_READ_MAX = 6
/** Maximum number of retries after a compare-and-set conflict. */
const TRIES_MAX = 8
const LIST = utf8('list')

/** `conflict` and `failed` guarantee that the call had no effect. */
type CallResult =
  | { readonly type: 'read'; readonly text: string; readonly revision: number }
  | { readonly type: 'written' | 'conflict' | 'failed' | 'unknown' }

/**
 * Goal: no old write is lost and no element appears unwritten. Workloads that overwrite hot keys
 * would hide such a loss. Method: two grow-only sets, one with a key per element and one in a
 * single list that is updated by compare-and-set.
 */
export class SetWorkload implements Workload {
  readonly #workers: Workers
  readonly #adds: Add[] = []
  readonly #reads: SetRead[] = []
  readonly #listAdds: Add[] = []
  readonly #listReads: SetRead[] = []
  #drawn = 0

  constructor(cluster: SimulatedCluster, deps: WorkloadDeps) {
    this.#workers = new Workers(callersOf(cluster, deps.process), deps)
  }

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

  stop(): void {
    this.#workers.isRunning = false
  }

  readAll(): void {
    const { first } = this.#workers
    const elements = [...new Set(this.#adds.map(({ element }) => element))]
    // Read in batches to stay below the client's concurrency limit.
    const next = (): void => {
      const some = elements.splice(0, 50)
      if (some.length > 0) this.#readKeys(first, some, next)
    }
    next()
    this.#readList(first, () => {})
  }

  check(): void {
    for (const [name, verdict] of [
      ['keys', checkSet(this.#adds, this.#reads, 'keys')],
      ['a list', checkSet(this.#listAdds, this.#listReads, 'list')]
    ] as const) {
      const [violation] = violationsOf(verdict)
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

  /** Appends the element by compare-and-set. */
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

  /** Reads each key separately. Keys whose read fails are left out of the history. */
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
          queried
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
