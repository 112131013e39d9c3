import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { Work, WorkCheck } from '../../../src/base/protocol/commit/transaction.ts'
import { rangeDigest } from '../../../src/base/protocol/commit/version-7-digest.ts'
import type { DataOperation } from '../../../src/base/protocol/keys/operation.ts'
import { keyAfter } from '../../../src/base/protocol/reads/scan.ts'
import { groupOf } from '../../../src/client/routing/calls/transaction-plan.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import { type Caller, contextOf, readCheckedSnapshot } from '../harness/callers.ts'
import { Workers, type Workload, type WorkloadDeps } from '../harness/workers.ts'

const TIMEOUT_MS = 2_000
/** Short, so that transactions of a few milliseconds overlap. */
const PAUSE_MS_MAX = 20
const TTL_MS_MAX = 300
const FLAGS: readonly Uint8Array[] = ['lamp/left', 'lamp/right'].map(utf8)

/**
 * Goal: a condition holds until its transaction is decided (no write skew). Method: each of two
 * flags is set only if the other is absent, so no snapshot may contain both.
 */
export class WriteSkewWorkload implements Workload {
  readonly #workers: Workers
  #violation: string | undefined
  readonly #hasTtl: boolean
  readonly #partitions: number

  constructor(callers: readonly Caller[], deps: WorkloadDeps, partitions: number) {
    this.#partitions = partitions
    this.#workers = new Workers(callers, deps)
    this.#hasTtl = deps.random.below(4) === 0
  }

  get calls(): number {
    return this.#workers.calls
  }

  get inFlight(): number {
    return this.#workers.inFlight
  }

  start(): void {
    this.#workers.loop({ pauseMsMax: PAUSE_MS_MAX, concurrency: 2 }, (caller, done) => {
      this.#step(caller, done)
    })
  }

  stop(): void {
    this.#workers.isRunning = false
  }

  readAll(): void {
    this.#read(this.#workers.first, () => {})
  }

  check(): void {
    if (this.#violation !== undefined) throw new Violation(`write skew: ${this.#violation}`)
  }

  #step(caller: Caller, done: () => void): void {
    const drawn = this.#workers.random.below(6)
    const own = this.#workers.random.below(2)
    if (drawn < 1) this.#read(caller, done)
    else if (drawn < 4) this.#set(caller, own, done)
    else this.#call(caller, { checks: [], writes: [this.#clear(own)] }, done)
  }

  #set(caller: Caller, own: number, done: () => void): void {
    const [key, other] = [FLAGS[own] as Uint8Array, FLAGS[1 - own] as Uint8Array]
    const span = { start: other, end: keyAfter(other), group: groupOf(other, this.#partitions) }
    const check = this.#workers.oneOf<WorkCheck>([
      { type: 'exists', key: other, exists: false },
      { type: 'revision', key: other, revision: 0 },
      { type: 'range', ...span, count: 0, digest: rangeDigest([]) }
    ])
    const ttl = this.#hasTtl ? { ttlMs: 1 + this.#workers.random.below(TTL_MS_MAX) } : {}
    const put = { type: 'put', key, value: utf8(caller.name), ...ttl } as const
    const writes: DataOperation[] = [put]
    // A key in a random partition varies the coordinator and the order of the prepares.
    const extraKey = utf8(`lamp/${caller.name} ${this.#workers.random.below(4)}`)
    if (this.#workers.random.below(2) === 0)
      writes.push({ type: 'increment', key: extraKey, by: 1 })
    this.#call(caller, { checks: [check], writes }, done)
  }

  #clear(own: number): DataOperation {
    return { type: 'delete', key: FLAGS[own] as Uint8Array }
  }

  #read(caller: Caller, done: () => void): void {
    const { now: called, process, random } = this.#workers
    const end = this.#workers.begin()
    readCheckedSnapshot(
      caller,
      contextOf(caller, process, random),
      { keys: FLAGS, timeoutMs: TIMEOUT_MS },
      (read) => {
        end()
        if (read.ok && read.records.every((record) => record !== undefined)) {
          this.#violation ??= `${caller.name} saw both flags set at ${called}`
        }
        done()
      }
    )
  }

  #call(caller: Caller, work: Work, done: () => void): void {
    const operation = { kind: 'transact', ...work } as const
    this.#workers.call(caller, { operation, timeoutMs: TIMEOUT_MS }, done)
  }
}
