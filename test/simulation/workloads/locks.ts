import type { Random } from '../../../src/base/platform/random.ts'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import type {
  LockOperation,
  LockResult,
  RenewalStatus
} from '../../../src/base/protocol/commands/lock.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import { between, pick } from '../../../src/testing/simulation/draws.ts'
import type { Process } from '../../../src/testing/simulation/simulator.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import { UNIQUE_OWNER_PREFIX } from '../../support/simulation/invariants/locks.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import {
  type Append,
  checkFencedList,
  checkGrants,
  checkWaiters,
  type Grant,
  type LostWaiter
} from '../checkers/locks.ts'
import { type Caller, clientCaller, HttpCaller, withChecks } from '../harness/callers.ts'
import { keysAtBothEnds } from '../harness/operations.ts'
import type { ShapedDeps, Workload } from '../harness/workers.ts'

const TIMEOUT_MS = 2_000
/** A read may wait for the recovery of a transaction whose coordinator died. */
const LAST_READ_MS = 10_000
const PAUSE_MS_MAX = 400
const TTL_MS_MIN = 300
const TTL_MS_MAX = 2_000
/** A waiter leaves the queue after this many polls. */
const POLLS_MAX = 12
/** About the duration of a transaction over two partitions, in durations of a read. */
const EARLY_RELEASE_READS_MAX = 4
/** With several partitions, only one of these shares the partition of its list. */
const NAMES = ['lock/a', 'lock/b'] as const

/** One attempt to acquire a lock. */
interface Attempt {
  readonly caller: Caller
  readonly lock: string
  readonly owner: string
  readonly shared: boolean
  /** Whether the holder appends at once, and releases the lock while its write is in flight. */
  readonly isHasty: boolean
  readonly ttlMs: number
  readonly called: number
  ticket: number | undefined
  /** Send time of the last request that extended the lease. */
  sent: number
  polls: number
}

/**
 * Goal: locks are mutually exclusive and fair, and no fenced write is lost when holders fail.
 * Method: workers acquire three locks and append to the lists that the locks protect. They also
 * leave queues, renew late, stall for three TTLs and disappear.
 */
export class LockWorkload implements Workload {
  calls = 0
  /** The number of workers that acquire, hold or wait for a lock. */
  inFlight = 0
  readonly #cluster: SimulatedCluster
  readonly #callers: readonly Caller[]
  readonly #random: Random
  readonly #process: Process
  readonly #tenures: Grant[] = []
  readonly #lostWaiters: LostWaiter[] = []
  /** Its partition prepares before that of its list decides, if they are in different logs. */
  readonly #hastyLock: string
  /** The key of each lock's list. */
  readonly #listKeys: ReadonlyMap<string, string>
  readonly #appends: ReadonlyMap<string, Append[]>
  readonly #lists = new Map<string, readonly string[]>()
  #working = true
  #drawn = 0

  constructor(cluster: SimulatedCluster, { random, process, shape }: ShapedDeps) {
    const callers = [...cluster.clients.map(clientCaller), new HttpCaller(cluster, process)]
    this.#cluster = cluster
    this.#callers = callers.map((caller) => withChecks(cluster, caller))
    this.#random = random
    this.#process = process
    const [list, lock] = keysAtBothEnds('lock/hasty/', shape.partitions)
    this.#hastyLock = lock
    this.#listKeys = new Map(NAMES.map((name) => [name as string, `guarded/${name}`])).set(
      lock,
      list
    )
    this.#appends = new Map(this.#names.map((name) => [name, []]))
  }

  get #names(): readonly string[] {
    return [...this.#listKeys.keys()]
  }

  #listOf(lock: string): Uint8Array {
    return utf8(this.#listKeys.get(lock) as string)
  }

  start(): void {
    for (const caller of [...this.#callers, ...this.#callers]) this.#next(caller)
  }

  stop(): void {
    this.#working = false
  }

  readAll(): void {
    const caller = this.#callers[0] as Caller
    for (const lock of this.#names) {
      this.inFlight++
      this.#read(caller, lock, LAST_READ_MS, (elements) => {
        this.inFlight--
        if (elements !== undefined) this.#lists.set(lock, elements)
      })
    }
  }

  check(): void {
    const violations = [...checkGrants(this.#tenures), ...checkWaiters(this.#lostWaiters)]
    for (const lock of this.#names) {
      const elements = this.#lists.get(lock)
      if (elements === undefined) violations.push(`the list protected by ${lock} cannot be read`)
      else violations.push(...checkFencedList(elements, this.#appends.get(lock) ?? []))
    }
    const [violation] = violations
    if (violation !== undefined) throw new Violation(`locks: ${violation}`)
  }

  #finish(caller: Caller): void {
    this.inFlight--
    this.#next(caller)
  }

  #next(caller: Caller): void {
    this.#process.timers.after(this.#random.below(PAUSE_MS_MAX), () => {
      if (this.#working) this.#acquire(caller)
    })
  }

  #acquire(caller: Caller): void {
    this.inFlight++
    const lock = pick(this.#random, this.#names)
    const isHasty = lock === this.#hastyLock
    const attempt: Attempt = {
      caller,
      lock,
      isHasty,
      owner: `${UNIQUE_OWNER_PREFIX}${caller.name} ${this.#drawn++}`,
      shared: !isHasty && this.#random.below(4) === 0,
      ttlMs: TTL_MS_MIN + this.#random.below(TTL_MS_MAX - TTL_MS_MIN),
      called: this.#now,
      ticket: undefined,
      sent: this.#now,
      polls: 0
    }
    const { shared, ttlMs, owner } = attempt
    const wait = this.#random.below(5) > 0
    const operation = { type: 'acquire', ...nameOf(attempt), shared, wait, ttlMs, owner } as const
    this.#lock(attempt, operation, (result) => {
      if (result?.type === 'granted') this.#granted(attempt, result.token)
      else if (result?.type === 'waiting') {
        attempt.ticket = result.ticket
        this.#wait(attempt)
      } else this.#finish(caller)
    })
  }

  /** At random: long-polls for the grant, polls by renewing, or leaves the queue. */
  #wait(attempt: Attempt): void {
    const { caller, ttlMs } = attempt
    const number = attempt.ticket as number
    if (!this.#working || ++attempt.polls > POLLS_MAX || this.#random.below(8) === 0) {
      this.#leave(attempt)
      return
    }
    const operation = { kind: 'await-grant', ...nameOf(attempt), number } as const
    const waitMs = 1 + this.#random.below(ttlMs / 2)
    if (this.#random.below(3) === 0) {
      this.#process.timers.after(waitMs, () => this.#poll(attempt))
      return
    }
    this.#call(caller, operation, waitMs, (outcome) => {
      const result = outcome?.ok && outcome.kind === 'await-grant' ? outcome.result : undefined
      if (result?.type === 'granted') this.#granted(attempt, result.token)
      else if (result?.type === 'lost') this.#onPlaceLost(attempt)
      else this.#poll(attempt)
    })
  }

  #poll(attempt: Attempt): void {
    const sent = this.#now
    this.#renew(attempt, attempt.ticket as number, (verdict) => {
      if (verdict?.type === 'queued' || verdict?.type === 'granted') attempt.sent = sent
      if (verdict?.type === 'granted') this.#granted(attempt, verdict.token)
      else if (verdict?.type === 'queued') this.#wait(attempt)
      else if (verdict?.type === 'lost') this.#onPlaceLost(attempt)
      // A remaining queue entry will expire.
      else this.#finish(attempt.caller)
    })
  }

  #onPlaceLost(attempt: Attempt): void {
    const until = attempt.sent + this.#leaseMs(attempt)
    this.#lostWaiters.push({ owner: attempt.owner, until, lostAt: this.#now })
    this.#finish(attempt.caller)
  }

  #leave(attempt: Attempt): void {
    const ticket = attempt.ticket as number
    this.#lock(attempt, { type: 'leave', ...nameOf(attempt), ticket }, (result) => {
      if (result?.type === 'granted') this.#granted(attempt, result.token)
      else this.#finish(attempt.caller)
    })
  }

  #granted(attempt: Attempt, token: number): void {
    const { lock, owner, shared, ticket, called } = attempt
    const none = { lostAt: undefined, releasedAt: undefined }
    const until = attempt.sent + this.#leaseMs(attempt)
    const tenure = {
      lock,
      owner,
      shared,
      ticket,
      token,
      called,
      grantedAt: this.#now,
      until,
      ...none
    }
    this.#tenures.push(tenure)
    this.#hold(attempt, tenure)
  }

  #hold(attempt: Attempt, tenure: Grant): void {
    if (attempt.isHasty && this.#working) return this.#append(attempt, tenure)
    const drawn = this.#working ? this.#random.below(10) : 5
    // Abandon the lock, as a crashed holder would.
    if (drawn < 1) this.#finish(attempt.caller)
    else if (drawn < 4) this.#renewLater(attempt, tenure)
    else if (drawn < 6) this.#release(attempt, tenure)
    else if (attempt.shared) this.#pause(attempt, tenure, () => this.#hold(attempt, tenure))
    else this.#append(attempt, tenure)
  }

  /** One pause in four is far longer than the lease. */
  #pause({ ttlMs, isHasty }: Attempt, _: Grant, next: () => void): void {
    if (isHasty) return next()
    const isLong = this.#random.below(4) === 0
    this.#process.timers.after(isLong ? 3 * ttlMs : this.#random.below(ttlMs), next)
  }

  #renewLater(attempt: Attempt, tenure: Grant): void {
    this.#pause(attempt, tenure, () => {
      const sent = this.#now
      this.#renew(attempt, tenure.token, (verdict) => {
        if (verdict?.type === 'held') {
          tenure.until = Math.max(tenure.until, sent + this.#leaseMs(attempt))
          this.#hold(attempt, tenure)
        } else {
          if (verdict?.type === 'lost') tenure.lostAt ??= this.#now
          this.#finish(attempt.caller)
        }
      })
    })
  }

  #release(attempt: Attempt, tenure: Grant): void {
    const { token } = tenure
    const before = tenure.until
    tenure.releasedAt = this.#now
    tenure.until = Math.min(before, this.#now)
    this.#lock(attempt, { type: 'release', ...nameOf(attempt), token }, (result) => {
      const isEarly = result?.type === 'lost' && this.#now < before
      if (isEarly) tenure.releasedAt = undefined
      if (isEarly) Object.assign(tenure, { lostAt: this.#now, until: before })
      this.#finish(attempt.caller)
    })
  }

  /** Reads the list, pauses, and appends an element with a fenced write. */
  #append(attempt: Attempt, tenure: Grant): void {
    const { caller, lock } = attempt
    const { token } = tenure
    const called = this.#now
    this.#read(caller, lock, TIMEOUT_MS, (elements) => {
      if (elements === undefined) {
        this.#finish(caller)
        return
      }
      // A read of a paused client can take far longer than the write will be in flight.
      const writeMs = Math.min(TIMEOUT_MS, EARLY_RELEASE_READS_MAX * Math.ceil(this.#now - called))
      const earlyMs = between(this.#random, [0, writeMs])
      this.#pause(attempt, tenure, () => {
        const element = `${token}.${this.#drawn++}`
        const value = utf8([...elements, element].join(' '))
        const operation = {
          kind: 'transact',
          checks: [{ type: 'lock', ...nameOf(attempt), token }],
          writes: [{ type: 'put', key: this.#listOf(lock), value }]
        } as const
        // Some holders release the lock while their write is in flight.
        const releasesEarly = attempt.isHasty || this.#random.below(6) === 0
        this.inFlight += releasesEarly ? 1 : 0
        this.#call(caller, operation, TIMEOUT_MS, (outcome) => {
          const known = outcomeOf(outcome)
          this.#appends.get(lock)?.push({ element, token, outcome: known })
          // A write with an unknown outcome may still apply, so its token must not be used again.
          if (releasesEarly) this.inFlight--
          else if (known === 'unknown') this.#release(attempt, tenure)
          else this.#hold(attempt, tenure)
        })
        if (releasesEarly) this.#process.timers.after(earlyMs, () => this.#release(attempt, tenure))
      })
    })
  }

  #read(
    caller: Caller,
    lock: string,
    timeoutMs: number,
    done: (elements: readonly string[] | undefined) => void
  ): void {
    const operation = { kind: 'get', key: this.#listOf(lock), consistency: 'strong' } as const
    this.#call(caller, operation, timeoutMs, (outcome) => {
      if (!outcome?.ok || outcome.kind !== 'get') done(undefined)
      else done((utf8Text(outcome.record?.value ?? utf8('')) ?? '').split(' ').filter(Boolean))
    })
  }

  #renew(
    attempt: Attempt,
    number: number,
    done: (verdict: RenewalStatus | undefined) => void
  ): void {
    const entries = [{ ...nameOf(attempt), number }]
    this.#lock(attempt, { type: 'renew', entries }, (result) => {
      done(result?.type === 'renewed' ? result.statuses[0] : undefined)
    })
  }

  #lock(
    { caller }: Attempt,
    operation: LockOperation,
    done: (result: LockResult | undefined) => void
  ): void {
    this.#call(caller, { kind: 'mutate-lock', operation }, TIMEOUT_MS, (outcome) => {
      done(outcome?.ok && outcome.kind === 'mutate-lock' ? outcome.result : undefined)
    })
  }

  #call(
    caller: Caller,
    operation: CallOperation,
    timeoutMs: number,
    done: (outcome: CallOutcome | undefined) => void
  ): void {
    this.calls++
    caller.call(operation, timeoutMs, done, () => done(undefined))
  }

  /** Returns the duration of the lease on the fastest clock. */
  #leaseMs({ ttlMs }: Attempt): number {
    const fastest = Math.max(1, ...this.#cluster.nodes.map(({ clockRate }) => clockRate))
    return ttlMs / fastest - 1
  }

  get #now(): number {
    return this.#cluster.sim.now
  }
}

const nameOf = ({ lock }: Attempt) => ({ isInternal: false, key: utf8(lock) })

function outcomeOf(outcome: CallOutcome | undefined): Append['outcome'] {
  if (outcome === undefined) return 'unknown'
  if (!outcome.ok) return outcome.failure.outcome === 'unknown' ? 'unknown' : 'failed'
  if (outcome.kind !== 'transact') return 'unknown'
  return outcome.decision.type === 'committed' ? 'ok' : 'failed'
}
