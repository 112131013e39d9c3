import type { Cancel } from '../../../src/base/platform/clock.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { type GroupId, groupOfPartition } from '../../../src/base/protocol/ids.ts'
import type { DataOperation } from '../../../src/base/protocol/keys/operation.ts'
import type { KeySpan } from '../../../src/base/protocol/reads/scan.ts'
import {
  type ScanBatch,
  type ScanContext,
  ScanStream
} from '../../../src/client/operations/scans/scan.ts'
import type {
  CallOf,
  CallOperation,
  CallOutcome,
  CallResults,
  MergedSet,
  ObservedGroup,
  OnOutcome,
  RequestOptions
} from '../../../src/client/routing/calls/types.ts'
import { type GroupsQuery, pagesOfGroups } from '../../../src/client/routing/merged-scans.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { checkPage, checkScan, type SeenPage, spanText, textOf } from '../checkers/scans.ts'
import type { Caller } from '../harness/callers.ts'
import type { Shape } from '../harness/shape.ts'
import { callersOf, Workers, type Workload, type WorkloadDeps } from '../harness/workers.ts'
import { KeyModel } from './key-model.ts'

type PageQuery = Pick<CallOf<'scan'>, 'scan' | 'consistency'>

const TIMEOUT_MS = 4_000
const CHANGE_EVERY_MS = 60
const SCAN_EVERY_MS = 250
const TTL_MS_MAX = 2_000
const KEYS = 24

/** These keys sort between the keys of other workloads. */
export const RANGED: readonly string[] = Array.from({ length: KEYS }, (_, i) => {
  return `range${String(i).padStart(2, '0')}`
})

/**
 * Goal: each page is a snapshot of its group, and a scan merges pages in order and without gaps,
 * despite concurrent writes, transactions, expiries and leader changes. Method: compare each page
 * with a model of its group at the page's applied index. That of a strong page must not be old.
 */
export class ScanWorkload implements Workload {
  readonly #workers: Workers
  readonly #partitions: number
  readonly #model: KeyModel
  /** For each group, the highest index that a write or a strong page has returned. */
  readonly #returned = new Map<GroupId, number>()
  #drawn = 0

  constructor(cluster: SimulatedCluster, deps: WorkloadDeps & { readonly shape: Shape }) {
    this.#workers = new Workers(callersOf(cluster, deps.process), deps)
    const { partitions, stateLimits } = deps.shape
    this.#partitions = partitions
    this.#model = new KeyModel(RANGED, partitions, stateLimits)
    cluster.invariants.addShadows(this.#model)
  }

  get calls(): number {
    return this.#workers.calls
  }

  get inFlight(): number {
    return this.#workers.inFlight
  }

  start(): void {
    this.#workers.every(CHANGE_EVERY_MS, () => this.#change())
    this.#workers.every(SCAN_EVERY_MS, () => this.#scan(this.#workers.randomCaller()))
  }

  stop(): void {
    this.#workers.isRunning = false
  }

  readAll(): void {
    this.#scan(this.#workers.first, true)
  }

  #key(): Uint8Array {
    return utf8(this.#workers.oneOf(RANGED))
  }

  #change(): void {
    const caller = this.#workers.randomCaller()
    const count = this.#workers.random.below(3) === 0 ? 2 + this.#workers.random.below(3) : 1
    const keys = new Map(
      Array.from({ length: count }, () => this.#key()).map((key) => [textOf(key), key])
    )
    const writes = [...keys.values()].map((key) => this.#write(key))
    const [write] = writes as [DataOperation]
    const operation: CallOperation =
      count === 1 ? { kind: 'mutate', operation: write } : { kind: 'transact', checks: [], writes }
    this.#workers.call(caller, { operation, timeoutMs: TIMEOUT_MS }, (outcome) => {
      if (outcome.ok && outcome.kind === 'mutate') this.#onReturned(outcome)
    })
  }

  #onReturned({ group, applied }: ObservedGroup): void {
    this.#returned.set(group, Math.max(applied, this.#returned.get(group) ?? 0))
  }

  #write(key: Uint8Array): DataOperation {
    const drawn = this.#workers.random.below(8)
    if (drawn < 2) return { type: 'delete', key }
    const ttlMs = 1 + this.#workers.random.below(TTL_MS_MAX)
    const ttl = drawn < 4 ? {} : drawn === 4 ? ({ keepTtl: true } as const) : { ttlMs }
    return { type: 'put', key, value: utf8(`v${++this.#drawn}`), ...ttl }
  }

  /** With `mustEnd`, a failed scan is a violation. */
  #scan(caller: Caller, mustEnd = false): void {
    const drawn = this.#workers.random.below(6)
    const consistency = drawn < 4 || mustEnd ? 'strong' : drawn < 5 ? 'session' : 'eventual'
    const reverse = this.#workers.random.below(2) === 0
    const span = mustEnd ? whole() : this.#span()
    const limit =
      this.#workers.random.below(3) === 0 && !mustEnd
        ? 1 + this.#workers.random.below(8)
        : undefined
    const groups = Array.from({ length: this.#partitions }, (_, i) => groupOfPartition(i))
    const pages: SeenPage[] = []
    const keys: string[] = []
    const query = { groups, span, reverse, keysOnly: false, limit, consistency } as const
    const stream = new ScanStream(this.#context(caller, pages), query, { timeoutMs: TIMEOUT_MS })
    const end = this.#workers.begin()
    const next = (): void =>
      stream.next((batch: ScanBatch) => {
        if (batch.ok && batch.entries.length > 0) {
          for (const { key } of batch.entries) keys.push(textOf(key))
          // Some readers are slow, and some leave early.
          if (this.#workers.random.below(20) > 0) {
            this.#workers.process.timers.after(this.#workers.random.below(30), next)
            return
          }
          stream.stop()
        } else if (batch.ok && keys.length < (limit ?? Number.POSITIVE_INFINITY)) {
          const seen = { groups, ...spanText(span), reverse, keys, pages }
          const [violation] = checkScan(seen)
          if (violation !== undefined) throw new Violation(`a scan: ${violation}`)
        } else if (!batch.ok && mustEnd) {
          throw new Violation(`a scan failed after the faults ended: ${batch.failure.message}`)
        }
        end()
      })
    next()
  }

  #span(): KeySpan {
    const start = this.#workers.random.below(3) === 0 ? utf8('') : this.#key()
    const end = this.#workers.random.below(3) === 0 ? undefined : this.#key()
    return { start, end }
  }

  /** Returns a context that checks every page and adds it to `pages`. */
  #context(caller: Caller, pages: SeenPage[]): ScanContext {
    const { clock, timers } = this.#workers.process
    const check = (
      query: PageQuery,
      outcome: CallResults['scan'],
      returned: ReadonlyMap<GroupId, number>
    ): void => {
      const page = seenPage(query, outcome)
      if (page.consistency === 'strong') {
        const { group, applied } = page
        if (applied < (returned.get(group) ?? 0))
          throw new Violation(
            `a strong page of group ${group} is at index ${applied}, but index ` +
              `${returned.get(group)} was returned before it was requested`
          )
        this.#onReturned(page)
      }
      const [violation] = checkPage(onlyRanged(page), this.#model.at(page.group, page.applied))
      if (violation !== undefined) throw new Violation(violation)
      pages.push(page)
    }
    const call = <Kind extends 'scan' | 'merged-scan'>(
      operation: CallOf<Kind>,
      { timeoutMs }: RequestOptions,
      done: OnOutcome<Kind>
    ): Cancel => {
      const request = { operation: this.#smaller(operation), timeoutMs }
      const returned = new Map(this.#returned)
      return this.#workers.call(caller, request, (outcome) => {
        if (outcome.ok && outcome.kind === 'scan') check(operation, outcome, returned)
        if (outcome.ok && outcome.kind === 'merged-scan') {
          for (const page of pagesOfGroups(outcome)) check(operation, page, returned)
        }
        done(outcome as CallOutcome<Kind>)
      })
    }
    const mergeableGroups = (query: GroupsQuery): MergedSet[] => this.#setsOf(caller, query)
    const merging = caller.mergeableGroups && {
      clock,
      timers,
      call: call<'merged-scan'>,
      mergeableGroups
    }
    return { clock, timers, call: call<'scan'>, merging }
  }

  /** Often merges all groups, wherever they are. Few seeds have enough groups on one node. */
  #setsOf({ mergeableGroups }: Caller, query: GroupsQuery): MergedSet[] {
    if (query.consistency === 'session' || this.#workers.random.below(2) === 0)
      return mergeableGroups?.(query) ?? []
    return [{ groups: query.groups.map((group) => ({ group, applied: 0 })) }]
  }

  /** Lowers the page size, so that few keys span several pages. */
  #smaller(operation: CallOperation): CallOperation {
    if (operation.kind === 'merged-scan') {
      const { random } = this.#workers
      const entriesMax = Math.min(operation.scan.entriesMax, 1 + random.below(KEYS))
      const share = 1 + random.below(Math.min(entriesMax, operation.share))
      return { ...operation, scan: { ...operation.scan, entriesMax }, share }
    }
    if (operation.kind !== 'scan') return operation
    const entriesMax = 1 + this.#workers.random.below(6)
    return { ...operation, scan: { ...operation.scan, entriesMax } }
  }
}

/** Drops the keys of other workloads, which the model does not track. */
function onlyRanged(page: SeenPage): SeenPage {
  return { ...page, entries: page.entries.filter(([key]) => key.startsWith('range')) }
}

function whole(): KeySpan {
  return { start: utf8('range'), end: utf8('rangf') }
}

function seenPage(
  { scan, consistency }: PageQuery,
  { group, applied, page }: Extract<CallOutcome, { readonly kind: 'scan' }>
): SeenPage {
  const entries = page.entries.map(({ key, revision }) => [textOf(key), revision] as const)
  const next = page.next && textOf(page.next)
  return { group, applied, consistency, ...spanText(scan), reverse: scan.reverse, entries, next }
}
