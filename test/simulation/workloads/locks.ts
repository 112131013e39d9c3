import type { Random } from '../../../src/platform/random.ts'
import { utf8, utf8Text } from '../../../src/protocol/bytes.ts'
import type { LockOperation, LockResult, RenewalStatus } from '../../../src/protocol/lock.ts'
import type { CallOperation, CallOutcome } from '../../../src/routing/types.ts'
import type { SimulatedCluster } from '../../../src/simulation/cluster.ts'
import { UNIQUE_OWNER_PREFIX } from '../../../src/simulation/invariants/locks.ts'
import type { Process } from '../../../src/simulation/simulator.ts'
import { Violation } from '../../../src/simulation/violation.ts'
import { type Append, checkGuarded, checkTenures, type Tenure } from '../checkers/locks.ts'
import { type Caller, clientCaller, HttpCaller, withChecks } from '../harness/callers.ts'

const TIMEOUT_MS = 2_000
/** A read may have to wait until a transaction is ended whose coordinator is gone. */
const LAST_READ_MS = 10_000
const PAUSE_MS_MAX = 400
const TTL_MS_MIN = 300
const TTL_MS_MAX = 2_000
/** Who waits longer than so many renewals gives up. */
const POLLS_MAX = 12
/** A transaction of two partitions takes some milliseconds. */
const EARLY_RELEASE_MS_MAX = 20
const NAMES = ['lock/a', 'lock/b'] as const

/** One acquire, and what comes of it. */
interface Attempt {
  readonly caller: Caller
  readonly lock: string
  readonly owner: string
  readonly shared: boolean
  readonly ttlMs: number
  readonly called: number
  ticket: number | undefined
  /** When the request was sent that was answered last. */
  sent: number
  polls: number
}

/**
 * Goal: a lock has one holder at a time, by everybody's own count; those who wait come in in their
 * order; what is written under a lock, by read and fenced write, is never lost, whatever becomes of
 * holders. Method: workers that acquire two locks, shared or not, wait by all that there is for it,
 * leave, renew late, stand still for three ttls, vanish; and lists that they append to.
 */
export class LockWorkload {
  calls = 0
  /** Those who want, have or wait for a lock; each has one call in flight at most. */
  inFlight = 0
  readonly #cluster: SimulatedCluster
  readonly #callers: readonly Caller[]
  readonly #random: Random
  readonly #process: Process
  readonly #tenures: Tenure[] = []
  readonly #appends = new Map<string, Append[]>(NAMES.map((name) => [name, []]))
  readonly #lists = new Map<string, readonly string[]>()
  #working = true
  #drawn = 0

  constructor(
    cluster: SimulatedCluster,
    { random, process }: { readonly random: Random; readonly process: Process }
  ) {
    const callers = [...cluster.clients.map(clientCaller), new HttpCaller(cluster, process)]
    this.#cluster = cluster
    this.#callers = callers.map((caller) => withChecks(cluster, caller))
    this.#random = random
    this.#process = process
  }

  start(): void {
    for (const caller of [...this.#callers, ...this.#callers]) this.#next(caller)
  }

  /** Nobody acquires anything more. */
  stop(): void {
    this.#working = false
  }

  /** Looks at the lists. Requires: stopped, nothing in flight, no faults. */
  readAll(): void {
    const caller = this.#callers[0] as Caller
    for (const lock of NAMES) {
      this.inFlight++
      this.#read(caller, lock, LAST_READ_MS, (elements) => {
        this.inFlight--
        if (elements !== undefined) this.#lists.set(lock, elements)
      })
    }
  }

  /** Throws Violation. */
  check(): void {
    const violations = checkTenures(this.#tenures)
    for (const lock of NAMES) {
      const elements = this.#lists.get(lock)
      if (elements === undefined) violations.push(`what ${lock} guards cannot be read`)
      else violations.push(...checkGuarded(elements, this.#appends.get(lock) ?? []))
    }
    const [violation] = violations
    if (violation !== undefined) throw new Violation(`locks: ${violation}`)
  }

  /** This is over. */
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
    const attempt: Attempt = {
      caller,
      lock: NAMES[this.#random.below(NAMES.length)] as string,
      owner: `${UNIQUE_OWNER_PREFIX}${caller.name} ${this.#drawn++}`,
      shared: this.#random.below(4) === 0,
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

  /** By the request that is held open, by renewals, or not any longer. */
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
      else if (result?.type === 'lost') this.#finish(caller)
      else this.#poll(attempt)
    })
  }

  #poll(attempt: Attempt): void {
    const sent = this.#now
    this.#renew(attempt, attempt.ticket as number, (verdict) => {
      if (verdict?.type === 'queued' || verdict?.type === 'granted') attempt.sent = sent
      if (verdict?.type === 'granted') this.#granted(attempt, verdict.token)
      else if (verdict?.type === 'queued') this.#wait(attempt)
      // Its place goes by itself, if it still has one.
      else this.#finish(attempt.caller)
    })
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
    const tenure = { lock, owner, shared, ticket, token, called, heard: this.#now, until, ...none }
    this.#tenures.push(tenure)
    this.#hold(attempt, tenure)
  }

  #hold(attempt: Attempt, tenure: Tenure): void {
    const drawn = this.#working ? this.#random.below(10) : 5
    // Its process dies, as far as the lock can tell.
    if (drawn < 1) this.#finish(attempt.caller)
    else if (drawn < 4) this.#renewLater(attempt, tenure)
    else if (drawn < 6) this.#release(attempt, tenure)
    else if (attempt.shared) this.#pause(attempt, tenure, () => this.#hold(attempt, tenure))
    else this.#append(attempt, tenure)
  }

  /** Most of the time short, now and then far longer than the lease. */
  #pause({ ttlMs }: Attempt, _: Tenure, next: () => void): void {
    const isLong = this.#random.below(4) === 0
    this.#process.timers.after(isLong ? 3 * ttlMs : this.#random.below(ttlMs), next)
  }

  #renewLater(attempt: Attempt, tenure: Tenure): void {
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

  #release(attempt: Attempt, tenure: Tenure): void {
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

  /** Reads the list, and writes it with one more, however late. */
  #append(attempt: Attempt, tenure: Tenure): void {
    const { caller, lock } = attempt
    const { token } = tenure
    this.#read(caller, lock, TIMEOUT_MS, (elements) => {
      if (elements === undefined) {
        this.#finish(caller)
        return
      }
      this.#pause(attempt, tenure, () => {
        const element = `${token}.${this.#drawn++}`
        const value = utf8([...elements, element].join(' '))
        const operation = {
          kind: 'transact',
          checks: [{ type: 'lock', ...nameOf(attempt), token }],
          writes: [{ type: 'put', key: listOf(lock), value }],
          inOrder: this.#random.below(4) === 0
        } as const
        // It gives the lock up in the middle of its own write.
        const releasesEarly = this.#random.below(6) === 0
        this.inFlight += releasesEarly ? 1 : 0
        this.#call(caller, operation, TIMEOUT_MS, (outcome) => {
          const known = outcomeOf(outcome)
          this.#appends.get(lock)?.push({ element, token, outcome: known })
          // One whose fate is not known may come late: nothing may be built on what was read since.
          if (releasesEarly) this.inFlight--
          else if (known === 'unknown') this.#release(attempt, tenure)
          else this.#hold(attempt, tenure)
        })
        if (releasesEarly) {
          this.#process.timers.after(this.#random.below(EARLY_RELEASE_MS_MAX), () => {
            this.#release(attempt, tenure)
          })
        }
      })
    })
  }

  #read(
    caller: Caller,
    lock: string,
    timeoutMs: number,
    done: (elements: readonly string[] | undefined) => void
  ): void {
    const operation = { kind: 'get', key: listOf(lock), consistency: 'strong' } as const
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
    this.#call(caller, { kind: 'lock', operation }, TIMEOUT_MS, (outcome) => {
      done(outcome?.ok && outcome.kind === 'lock' ? outcome.result : undefined)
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

  /** What a leader whose clock is fast gives at least. */
  #leaseMs({ ttlMs }: Attempt): number {
    const fastest = Math.max(1, ...this.#cluster.nodes.map(({ clockRate }) => clockRate))
    return ttlMs / fastest - 1
  }

  get #now(): number {
    return this.#cluster.sim.now
  }
}

const nameOf = ({ lock }: Attempt) => ({ guard: false, key: utf8(lock) })
/** Of two partitions or more, one lock has its list in its own and the other in another one. */
const listOf = (lock: string): Uint8Array => utf8(`guarded/${lock}`)

function outcomeOf(outcome: CallOutcome | undefined): Append['outcome'] {
  if (outcome === undefined) return 'unknown'
  if (!outcome.ok) return outcome.failure.outcome === 'unknown' ? 'unknown' : 'failed'
  if (outcome.kind !== 'transact') return 'unknown'
  return outcome.decision.type === 'committed' ? 'ok' : 'failed'
}
