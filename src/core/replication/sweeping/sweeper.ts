import { probe } from '../../../base/platform/code-probe.ts'
import type { Operation } from '../../../base/protocol/command.ts'
import type { RangeOptions, RangePage } from '../../storage/cache/range-read.ts'
import type { WriteBackCache } from '../../storage/cache/write-back-cache.ts'
import type { Replica } from '../replica.ts'
import type { ReplicaHost } from '../replica-host.ts'
import { leaderCommand, type ReplyContent } from '../replies.ts'

/** The pause after a sweep that failed, or that asks for one. */
const BACKOFF_MS = 500

/** One kind of rows to delete, and the budget that all groups of a node share for it. */
export interface SweepJob {
  /** The most rows that are being read or deleted at once. */
  readonly rowsInFlightMax: number
  /** No step starts once this many rows have been proposed for deletion since the last tick. */
  readonly rowsPerTick: number
  /** Begins a sweep of the group, if one is due. */
  begin(replica: Replica, clusterVersion: number): Step | undefined
  /** Must make a sweep due again, if `begin` or a step has changed that. */
  onFailure?(replica: Replica): void
}

/** Reads at most `limit` rows, or none without a range, and decides what to delete. */
export interface Step extends Partial<RangeOptions> {
  readonly limit: number
  plan(page: RangePage): Plan
}

export interface Plan {
  readonly deletion?: { readonly operation: Operation; readonly rows: number } | undefined
  /** The steps to take once the deletion is applied. */
  readonly next: readonly Step[]
  readonly backsOff?: boolean
}

interface SweeperDeps {
  readonly host: ReplicaHost
  readonly cache: Pick<WriteBackCache, 'readRange'>
  readonly onFault: (fault: Error) => void
}

/**
 * Runs a job in the groups that this node leads, one sweep per group at a time. Sweeping only frees
 * space, so the groups take turns within the job's budget, which leaves most of the time to
 * requests.
 */
export class Sweeper {
  readonly #job: SweepJob
  readonly #deps: SweeperDeps
  readonly #queue = new Set<readonly [Replica, Step]>()
  /** For each group that is being swept, the number of its steps that are queued or running. */
  readonly #steps = new Map<Replica, number>()
  readonly #backoffUntil = new WeakMap<Replica, number>()
  #rowsInFlight = 0
  #rowsInTick = 0
  #isStarting = false

  constructor(job: SweepJob, deps: SweeperDeps) {
    this.#job = job
    this.#deps = deps
  }

  /** Call about ten times a second. */
  tick(now: number): void {
    const { host } = this.#deps
    this.#rowsInTick = 0
    for (const replica of host.replicas()) {
      if (!maySweep(replica) || this.#steps.has(replica)) continue
      if (now < (this.#backoffUntil.get(replica) ?? 0)) continue
      const step = this.#job.begin(replica, host.clusterVersion())
      if (step !== undefined) this.#enqueue(replica, step)
    }
    this.#startQueued()
  }

  #enqueue(replica: Replica, step: Step): void {
    this.#steps.set(replica, (this.#steps.get(replica) ?? 0) + 1)
    this.#queue.add([replica, step])
  }

  /** Does not recurse if a step ends synchronously. */
  #startQueued(): void {
    if (this.#isStarting) return
    this.#isStarting = true
    const { rowsInFlightMax, rowsPerTick } = this.#job
    for (const queued of this.#queue) {
      const [replica, step] = queued
      if (this.#deps.host.isStopped || this.#rowsInTick >= rowsPerTick) break
      if (this.#rowsInFlight + step.limit > rowsInFlightMax) break
      this.#queue.delete(queued)
      if (maySweep(replica)) this.#read(replica, step)
      else this.#end(replica, undefined)
    }
    this.#isStarting = false
  }

  #read(replica: Replica, step: Step): void {
    const { host, cache, onFault } = this.#deps
    const { range, limit } = step
    if (range === undefined) {
      this.#carryOut(replica, step.plan({ entries: [], next: undefined }))
      return
    }
    this.#rowsInFlight += limit
    cache.readRange(replica.group, { ...step, range }, (fault, { entries, next }) => {
      if (fault !== undefined) onFault(fault)
      if (host.isStopped) return
      this.#rowsInFlight -= limit
      // The page may exceed the limit, because the read does not count unflushed rows.
      const page = { entries: entries.slice(0, limit), next: entries[limit]?.[0] ?? next }
      if (replica.damage === undefined) this.#carryOut(replica, step.plan(page))
      else this.#end(replica, undefined)
      this.#startQueued()
    })
  }

  #carryOut(replica: Replica, plan: Plan): void {
    if (plan.deletion === undefined) {
      this.#end(replica, plan)
      return
    }
    const { operation, rows } = plan.deletion
    this.#rowsInTick += rows
    this.#rowsInFlight += rows
    const respond = ({ outcome }: ReplyContent): void => {
      this.#rowsInFlight -= rows
      this.#end(replica, outcome === 'ok' ? plan : undefined)
      this.#startQueued()
    }
    replica.mutate(leaderCommand(operation), { respond, isExpired: () => false })
  }

  /** Ends a step. `plan` is undefined if it has failed. */
  #end(replica: Replica, plan: Plan | undefined): void {
    if (plan === undefined) {
      probe('replication: a sweep fails')
      this.#job.onFailure?.(replica)
    }
    if (plan === undefined || plan.backsOff)
      this.#backoffUntil.set(replica, this.#deps.host.clock.monotonic() + BACKOFF_MS)
    for (const step of plan?.next ?? []) this.#enqueue(replica, step)
    const steps = (this.#steps.get(replica) as number) - 1
    if (steps > 0) this.#steps.set(replica, steps)
    else this.#steps.delete(replica)
  }
}

/** Between chunks, the pages of a renamed key look unreferenced, and a deletion would be held. */
const maySweep = (replica: Replica): boolean =>
  replica.mayServe &&
  replica.raft.committedInTerm &&
  replica.expiryPause.since === undefined &&
  replica.isReadable
