import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { groupOfPartition } from '../../../src/base/protocol/ids.ts'
import { spanOfPrefix } from '../../../src/base/protocol/reads/scan.ts'
import { type ScanBatch, ScanStream } from '../../../src/client/operations/scans/scan.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { textOf } from '../checkers/scans.ts'
import { contextOf } from '../harness/callers.ts'
import { callersOf, type ShapedDeps, Workers, type Workload } from '../harness/workers.ts'

const PREFIX = 'stable'
const KEYS = 40
const TIMEOUT_MS = 4_000
const PUT_EVERY_MS = 40
const READ_EVERY_MS = 200

/**
 * Goal: a strong scan never omits a key, and a strong get never misses one. Method: keys are put
 * once and never deleted, so they reach the tables and the key index. A read that succeeds must
 * find each key whose put was acknowledged before it began.
 */
export class StableKeyWorkload implements Workload {
  readonly #workers: Workers
  readonly #partitions: number
  readonly #acknowledged: string[] = []
  #sent = 0

  constructor(cluster: SimulatedCluster, deps: ShapedDeps) {
    this.#workers = new Workers(callersOf(cluster, deps.process), deps)
    this.#partitions = deps.shape.partitions
  }

  get calls(): number {
    return this.#workers.calls
  }

  get inFlight(): number {
    return this.#workers.inFlight
  }

  start(): void {
    this.#workers.every(PUT_EVERY_MS, () => this.#put())
    this.#workers.every(READ_EVERY_MS, () => this.#scan())
    this.#workers.every(READ_EVERY_MS, () => this.#get())
  }

  stop(): void {
    this.#workers.isRunning = false
  }

  readAll(): void {
    this.#scan()
  }

  #put(): void {
    const workers = this.#workers
    if (this.#acknowledged.length >= KEYS || this.#sent >= 2 * KEYS) return
    const key = `${PREFIX}${this.#sent++}`
    const put = { type: 'put', key: utf8(key), value: utf8('x') } as const
    const request = {
      operation: { kind: 'mutate', operation: put },
      timeoutMs: TIMEOUT_MS
    } as const
    workers.call(workers.randomCaller(), request, (outcome) => {
      const isWritten = outcome.ok && outcome.kind === 'mutate' && outcome.result.type === 'written'
      if (isWritten) this.#acknowledged.push(key)
    })
  }

  #get(): void {
    const workers = this.#workers
    if (this.#acknowledged.length === 0) return
    const key = workers.oneOf(this.#acknowledged)
    const operation = { kind: 'get', key: utf8(key), consistency: 'strong' } as const
    workers.call(workers.randomCaller(), { operation, timeoutMs: TIMEOUT_MS }, (outcome) => {
      if (outcome.ok && outcome.kind === 'get' && outcome.record === undefined)
        throw new Violation(`a strong get misses ${key}`)
    })
  }

  #scan(): void {
    const { process, random } = this.#workers
    const missing = new Set(this.#acknowledged)
    const query = {
      groups: Array.from({ length: this.#partitions }, (_, i) => groupOfPartition(i)),
      span: spanOfPrefix(utf8(PREFIX)),
      reverse: random.below(2) === 0,
      keysOnly: random.below(2) === 0,
      limit: undefined,
      consistency: 'strong'
    } as const
    const context = contextOf(this.#workers.randomCaller(), process, random)
    const stream = new ScanStream(context, query, { timeoutMs: TIMEOUT_MS })
    const end = this.#workers.begin()
    const onBatch = (batch: ScanBatch): void => {
      if (!batch.ok) return end()
      for (const { key } of batch.entries) missing.delete(textOf(key))
      if (batch.entries.length > 0) return stream.next(onBatch)
      if (missing.size > 0) throw new Violation(`a strong scan omits ${[...missing].join(', ')}`)
      end()
    }
    stream.next(onBatch)
  }
}
