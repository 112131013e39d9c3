import type { Tx } from 'keymesh'
import { expect, test } from 'vitest'
import type { HttpResponse } from '../../../cluster/http-connection.ts'
import { seededRandom } from '../../../src/base/platform/random.ts'
import type { Caller, KeyRequest, KeyResult } from '../../torture/callers.ts'
import {
  type CallbackTransactor,
  HttpTransactor,
  type Request,
  type TransactionResult
} from '../../torture/transactors.ts'
import { Lists } from '../../torture/workloads/lists.ts'
import { StatusTracker } from '../../torture/workloads/status-tracker.ts'
import { TransactionWorkload } from '../../torture/workloads/transactions.ts'

// Tests the transaction checkers of the torture test against an in-memory store with planted bugs.

const TRANSACTIONS = 400
/** One in this many transactions has an unknown outcome. */
const UNKNOWN_ONE_IN = 8
const BUG_ONE_IN = 5
const STALE_FOR = 10

/**
 * - `half`: only the first write of a transaction is applied.
 * - `stale`: a snapshot returns old values.
 * - `committed`, `aborted`: every status query returns this state.
 * - `false-failure`: a transaction is applied but reported as failed.
 */
type Bug = 'half' | 'stale' | 'committed' | 'aborted' | 'false-failure'

interface StoredValue {
  readonly value: string
  readonly revision: number
}

class Store implements Caller {
  readonly name = 'http-0'
  readonly session = 'http-0'
  readonly transactor = new HttpTransactor((method, path, body) =>
    Promise.resolve(method === 'GET' ? this.#state(path) : this.#run(JSON.parse(body ?? '')))
  )
  #entries = new Map<string, StoredValue>()
  /** A copy from up to STALE_FOR transactions ago. */
  #staleEntries = new Map<string, StoredValue>()
  readonly #states = new Map<string, boolean>()
  readonly #bug: Bug | undefined
  readonly #random = seededRandom('store')
  #revision = 0

  constructor(bug?: Bug) {
    this.#bug = bug
  }

  get entries(): ReadonlyMap<string, StoredValue> {
    return this.#entries
  }

  send({ key, call }: KeyRequest): Promise<KeyResult> {
    const entry = this.#entries.get(key)
    const success = (answer: object) => ({
      outcome: { type: 'ok', answer },
      stalenessMs: 0,
      code: ''
    })
    if (call.type === 'get') {
      const answer = entry === undefined ? { type: 'absent' } : { type: 'value', ...entry }
      return Promise.resolve(success(answer) as KeyResult)
    }
    if (call.type !== 'put') throw new Error(`the fake store does not support ${call.type}`)
    const { revision } = this.#write(key, call.value)
    return Promise.resolve(success({ type: 'written', revision }) as KeyResult)
  }

  close(): void {
    // Nothing is open.
  }

  #run({ if: checks, ops, else: otherwise }: Request): HttpResponse {
    const id = `t${this.#states.size}`
    const triggers = (bug: Bug): boolean =>
      this.#bug === bug && this.#random.below(BUG_ONE_IN) === 0
    const isMet = checks.every((check) => this.#holds(check))
    if (!isMet) return answer(200, { id: null, committed: false, results: this.#read(otherwise) })
    const isUnknown = this.#random.below(UNKNOWN_ONE_IN) === 0
    const isApplied = !isUnknown || this.#random.below(2) === 0
    this.#states.set(id, isApplied)
    if (this.#states.size % STALE_FOR === 0) this.#staleEntries = new Map(this.#entries)
    const isHalf = triggers('half')
    const results = isApplied ? this.#apply(isHalf ? ops.slice(0, 1) : ops, triggers('stale')) : []
    if (isUnknown) return failed(504, { code: 'unknown_outcome', outcome: 'unknown', id })
    if (triggers('false-failure'))
      return failed(409, { code: 'contention', outcome: 'not_applied' })
    return answer(200, { id, committed: true, results: isHalf ? ops.map(() => null) : results })
  }

  #holds(check: Request['if'][number]): boolean {
    if ('lock' in check) throw new Error('the fake store does not support lock conditions')
    const entry = this.#entries.get(String(check.key))
    if ('revision' in check) return (entry?.revision ?? 0) === check.revision
    if ('exists' in check) return (entry !== undefined) === check.exists
    return entry?.value === check.value
  }

  #apply(ops: Request['ops'], isStale: boolean): readonly (StoredValue | null)[] {
    return ops.map((op) => {
      if ('get' in op)
        return (isStale ? this.#staleEntries : this.#entries).get(String(op.get)) ?? null
      if ('put' in op) return this.#write(String(op.put), op.value)
      if ('delete' in op) {
        this.#entries.delete(String(op.delete))
        return null
      }
      const key = String(op.increment)
      const sum = Number(this.#entries.get(key)?.value ?? 0) + (op.by ?? 1)
      return this.#write(key, String(sum))
    })
  }

  #read(gets: Request['else']): readonly (StoredValue | null)[] {
    return gets.map(({ get }) => this.#entries.get(get) ?? null)
  }

  #write(key: string, value: string): StoredValue {
    const entry = { value, revision: ++this.#revision }
    this.#entries.set(key, entry)
    return entry
  }

  #state(path: string): HttpResponse {
    const id = /txn\/(\w+)/.exec(path)?.[1] ?? ''
    if (this.#bug === 'committed' || this.#bug === 'aborted')
      return answer(200, { state: this.#bug })
    return answer(200, { state: this.#states.get(id) === true ? 'committed' : 'aborted' })
  }
}

/** The existing keys of a scanned range are checked, and with `range` also the keys created in it. */
type ScanCheck = 'range' | 'existing keys'

/** Runs callbacks optimistically. `meanwhile` runs between the first attempt and its commit. */
class Callbacks implements CallbackTransactor {
  readonly type = 'client'
  readonly #store: Store
  readonly #scanCheck: ScanCheck
  readonly #meanwhile: () => Promise<unknown>

  constructor(store: Store, scanCheck: ScanCheck, meanwhile: () => Promise<unknown>) {
    this.#store = store
    this.#scanCheck = scanCheck
    this.#meanwhile = meanwhile
  }

  run(request: Request): Promise<TransactionResult> {
    return this.#store.transactor.run(request)
  }

  snapshot(keys: readonly string[]): Promise<TransactionResult> {
    return this.#store.transactor.snapshot(keys)
  }

  async transaction(
    body: (tx: Tx<string>) => Promise<void>,
    meanwhile = this.#meanwhile
  ): Promise<TransactionResult> {
    const before = new Map(this.#store.entries)
    const checks: ((key: string) => boolean)[] = []
    const ops: { put: string; value: string }[] = []
    const tx = {
      getMany: (keys: readonly string[]) => {
        checks.push((key) => keys.includes(key))
        return keys.map((key) => before.get(key)?.value)
      },
      scan: ({ start, end }: { start: string; end: string }) => {
        const isInRange = (key: string): boolean => key >= start && key < end
        checks.push((key) => isInRange(key) && (this.#scanCheck === 'range' || before.has(key)))
        return [...before].flatMap(([key, { value }]) => (isInRange(key) ? [{ key, value }] : []))
      },
      put: (put: string, value: string) => {
        checks.push((key) => key === put)
        ops.push({ put, value })
      }
    }
    await body(tx as unknown as Tx<string>)
    await meanwhile()
    const isOutdated = this.#store.entries
      .entries()
      .some(([key, entry]) => entry !== before.get(key) && checks.some((covers) => covers(key)))
    if (isOutdated) return this.transaction(body, () => Promise.resolve())
    return this.run({ if: [], ops, else: [] })
  }
}

function answer(status: number, json: object): HttpResponse {
  return { status, head: '', body: JSON.stringify(json), isUnsent: false }
}

const failed = (status: number, error: object): HttpResponse => answer(status, { error })

async function findAnomalies(bug?: Bug): Promise<string[]> {
  const store = new Store(bug)
  const transactions = new TransactionWorkload('l', seededRandom('ledgers'))
  for (let i = 0; i < TRANSACTIONS; i++) await transactions.step(store)
  expect(await transactions.finish(store)).toEqual([])
  const { ok, unknown } = transactions.counts
  expect(ok).toBeGreaterThan(TRANSACTIONS / 2)
  expect(unknown).toBeGreaterThan(20)
  expect(transactions.queryResults.committed + transactions.queryResults.aborted).toBeGreaterThan(
    unknown
  )
  return transactions.check()
}

test('the checkers accept a correct store', async () => {
  expect(await findAnomalies()).toEqual([])
})

for (const bug of ['half', 'stale', 'committed', 'aborted', 'false-failure'] as const) {
  test(`the checkers detect a planted bug: ${bug}`, async () => {
    expect((await findAnomalies(bug)).length).toBeGreaterThan(0)
  })
}

async function findAnomaliesOfScans(scanCheck: ScanCheck): Promise<string[]> {
  const store = new Store()
  const random = seededRandom('scans')
  const lists = new Lists('l', 1, random, new StatusTracker(random))
  const client: Caller = {
    name: 'client',
    session: 'client',
    transactor: new Callbacks(store, scanCheck, () => lists.step(store)),
    send: (request) => store.send(request),
    close: () => store.close()
  }
  for (let i = 0; i < TRANSACTIONS; i++) await lists.step(client)
  expect(await lists.finish(store)).toEqual([])
  return lists.check()
}

test('the checkers accept scans whose ranges are checked', async () => {
  expect(await findAnomaliesOfScans('range')).toEqual([])
})

test('the checkers detect write skew through a phantom', async () => {
  expect(await findAnomaliesOfScans('existing keys')).toContainEqual(
    expect.stringContaining('write skew')
  )
})
