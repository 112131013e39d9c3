import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { DataOperation } from '../../../src/base/protocol/keys/operation.ts'
import {
  type BackupContext,
  ClusterCut,
  type Moment
} from '../../../src/client/operations/moments/cut.ts'
import {
  type MomentEntry,
  MomentReader
} from '../../../src/client/operations/moments/moment-reader.ts'
import type { CallOperation, OnOutcome } from '../../../src/client/routing/calls/types.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import { keyNameOf } from '../../support/simulation/invariants/transaction-parts.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { callersOf, Workers, type Workload, type WorkloadDeps } from '../harness/workers.ts'

const TIMEOUT_MS = 4_000
const PREFIX = 'saved/'
const ACCOUNTS = Array.from({ length: 6 }, (_, i) => `${PREFIX}account${i}`)
/** These keys are written and deleted outside transactions. */
const NOTES = Array.from({ length: 6 }, (_, i) => `${PREFIX}note${i}`)

type Entries = ReadonlyMap<string, MomentEntry>

/**
 * Goal: a backup shows one moment between its start and its end, and an incremental one misses no
 * change. Method: slow backups with tiny pages run during transfers and plain writes. The revisions
 * in each backup must have coexisted, and the accounts must sum to zero.
 */
export class BackupWorkload implements Workload {
  completed = 0
  /** Called before each call of a backup. */
  onCall: (operation: CallOperation) => void = () => {}
  readonly #cluster: SimulatedCluster
  readonly #workers: Workers
  readonly #partitions: number
  readonly #cancels = new Set<() => void>()
  #skipsPauses = false
  #latest: { readonly moment: Moment; readonly entries: Entries } | undefined

  constructor(
    cluster: SimulatedCluster,
    deps: WorkloadDeps & { readonly shape: { readonly partitions: number } }
  ) {
    this.#cluster = cluster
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
    this.#skipsPauses = true
    this.startWrites(200)
    // A backup writes several entries to every partition, which takes long to simulate.
    this.#workers.every(1_500 + 200 * this.#partitions, () => this.backUp())
  }

  startWrites(pauseMsMax: number): void {
    this.#workers.loop({ pauseMsMax }, (caller, done) => {
      this.#workers.call(caller, { operation: this.#drawWrite(), timeoutMs: TIMEOUT_MS }, done)
    })
  }

  stop(): void {
    this.#workers.isRunning = false
    for (const cancel of this.#cancels) cancel()
  }

  /** A backup may fail, because faults can outlast its timeout. */
  backUp(): void {
    const context = this.#context()
    const prefix = utf8(PREFIX)
    const cut = new ClusterCut(context, {
      partitions: this.#partitions,
      prefix,
      timeoutMs: TIMEOUT_MS
    })
    const { transactions } = this.#cluster.invariants
    const startedAt = transactions.beginRead()
    const base = this.#workers.random.below(2) === 0 ? this.#latest : undefined
    const knownUpTo = base?.moment.cuts.map(({ settledUpTo }) => settledUpTo) ?? []
    const finish = this.#workers.begin()
    const cancel = cut.take((outcome) => {
      if (!outcome.ok) {
        cut.release(finish)
        return
      }
      const { moment } = outcome
      const reader = new MomentReader(context, moment, { timeoutMs: TIMEOUT_MS, knownUpTo })
      this.#readAll(reader, (read) => {
        cut.release(finish)
        if (read === undefined) return
        const entries = withBase(read, base?.entries)
        const keys = [...ACCOUNTS, ...NOTES]
        transactions.checkRead(
          keys.map((key) => [key, entries.get(key)?.revision ?? 0]),
          startedAt
        )
        checkTotal(entries)
        this.#latest = { moment, entries }
        this.completed++
      })
    })
    this.#cancels.add(cancel)
  }

  #readAll(reader: MomentReader, done: (read: readonly MomentEntry[] | undefined) => void): void {
    const { process, random } = this.#workers
    const stream = reader.keys()
    const read: MomentEntry[] = []
    const next = (): void => {
      process.timers.after(this.#workers.isRunning ? random.below(800) : 0, () => {
        stream.next((batch) => {
          if (!batch.ok) done(undefined)
          else if (batch.entries.length === 0) done(read)
          else {
            read.push(...batch.entries)
            next()
          }
        })
      })
    }
    next()
  }

  #drawWrite(): CallOperation {
    const workers = this.#workers
    const key = utf8(workers.oneOf(NOTES))
    const note: DataOperation =
      workers.random.below(3) === 0 ? { type: 'delete', key } : { type: 'put', key, value: key }
    if (workers.random.below(3) === 0) return { kind: 'mutate', operation: note }
    const amount = 1 + workers.random.below(9)
    const writes = [amount, -amount].map((by): DataOperation => {
      return { type: 'increment', key: utf8(workers.oneOf(ACCOUNTS)), by }
    })
    if (workers.random.below(3) === 0) writes.push(note)
    return { kind: 'transact', checks: [], writes }
  }

  /** Makes pages tiny, and leaves out some write pauses, on which safety must not depend. */
  #tightened(call: CallOperation): CallOperation {
    const { random } = this.#workers
    if (call.kind === 'backup' && call.query.type === 'rows') {
      const limits = { entriesMax: 1 + random.below(3), bytesMax: random.below(200) }
      return { ...call, query: { ...call.query, ...limits } }
    }
    if (call.kind !== 'mutate' || call.operation.type !== 'backup') return call
    const isSkipped = this.#skipsPauses && random.below(this.#partitions) === 0
    return isSkipped ? { ...call, operation: { ...call.operation, pauseMs: 0 } } : call
  }

  #context(): BackupContext {
    const { process, random, first } = this.#workers
    const call: BackupContext['call'] = (operation, { timeoutMs }, done) => {
      this.onCall(operation)
      return this.#workers.call(
        first,
        { operation: this.#tightened(operation), timeoutMs },
        done as OnOutcome
      )
    }
    return { call, clock: process.clock, timers: process.timers, random }
  }
}

/** Takes the entries that an incremental backup left out from the earlier backup. */
function withBase(read: readonly MomentEntry[], base: Entries | undefined): Entries {
  const entries = new Map<string, MomentEntry>()
  for (const entry of read) {
    const key = keyNameOf(entry.key)
    const complete = entry.isKnown ? base?.get(key) : entry
    if (complete?.revision !== entry.revision) {
      throw new Violation(`an incremental backup left out ${key}, which had changed`)
    }
    if (entries.has(key)) throw new Violation(`a backup has ${key} twice`)
    entries.set(key, complete)
  }
  return entries
}

function checkTotal(entries: Entries): void {
  const balances = ACCOUNTS.map((key) => Number(utf8Text(entries.get(key)?.value ?? utf8('0'))))
  const total = balances.reduce((sum, balance) => sum + balance)
  if (total !== 0) throw new Violation(`the accounts of a backup sum to ${total}: ${balances}`)
}
