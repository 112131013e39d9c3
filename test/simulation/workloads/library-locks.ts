import type { Random } from '../../../src/base/platform/random.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { BaseContext } from '../../../src/client/operations/base-context.ts'
import { type HeldLock, LockManager } from '../../../src/client/operations/locks/lock-manager.ts'
import { between, pick } from '../../../src/testing/simulation/draws.ts'
import type { Process } from '../../../src/testing/simulation/simulator.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { checkGrants, type Grant } from '../checkers/locks.ts'
import type { DurationRange } from '../faults/fault.ts'
import { type Caller, clientCaller, KILLED, withChecks } from '../harness/callers.ts'
import type { Workload, WorkloadDeps } from '../harness/workers.ts'

const LOCK = 'lock/library'
const OPTIONS = { timeoutMs: 2_000 }
const HOLDERS = 3
const IDLE_MS = [0, 600] as const
const TTL_MS = [600, 1_500] as const
const WAIT_MS = [0, 2_000] as const
const HOLD_MS = [0, 800] as const
/** How often a holder asks whether it still has the lock. */
const CHECK_MS = [1, 80] as const
/** A holder that seldom asks leaves it to the library's timer to notice the expiry. */
const SELDOM_MS = [400, 800] as const
const JUMP_MS = [1_000, 60_000] as const

/** A program with the library's locks. It can stall without its client's other callers. */
interface Holder {
  readonly process: Process
  readonly locks: LockManager
}

interface Holding {
  readonly lock: HeldLock
  readonly tenure: Grant
  readonly releaseAt: number
  readonly checkMs: DurationRange
}

/**
 * Goal: two programs never both believe that they hold a lock, unless it is shared. Method: they
 * take one lock through the library, which queues and renews for them. While they wait for it or
 * hold it, they stall for up to two TTLs and their wall clocks jump.
 */
export class LibraryLockWorkload implements Workload {
  calls = 0
  inFlight = 0
  readonly #cluster: SimulatedCluster
  readonly #random: Random
  readonly #process: Process
  readonly #tenures: Grant[] = []
  #working = true

  constructor(cluster: SimulatedCluster, { random, process }: WorkloadDeps) {
    this.#cluster = cluster
    this.#random = random
    this.#process = process
  }

  start(): void {
    const cluster = this.#cluster
    for (let i = 0; i < HOLDERS; i++) {
      const process = cluster.sim.spawn(`${this.#process.name} ${i}`)
      const caller = withChecks(cluster, clientCaller(pick(this.#random, cluster.clients)))
      this.#next({ process, locks: new LockManager(contextIn(process, caller)) })
    }
  }

  stop(): void {
    this.#working = false
  }

  check(): void {
    const [violation] = checkGrants(this.#tenures)
    if (violation !== undefined) throw new Violation(`the library's locks: ${violation}`)
  }

  #next(holder: Holder): void {
    holder.process.timers.after(between(this.#random, IDLE_MS), () => {
      if (!this.#working) return
      this.inFlight++
      this.#acquire(holder, () => {
        this.inFlight--
        this.#next(holder)
      })
    })
  }

  #acquire(holder: Holder, done: () => void): void {
    const random = this.#random
    const { sim } = this.#cluster
    const request = { owner: `holder ${this.calls++}`, shared: random.below(5) === 0 }
    const terms = { ttlMs: Math.round(between(random, TTL_MS)), waitMs: between(random, WAIT_MS) }
    const called = sim.now
    this.#process.timers.after(random.below(terms.ttlMs), () => this.#disturb(holder, terms.ttlMs))
    const spec = { key: utf8(LOCK), isInternal: false, ...request, ...terms }
    holder.locks.acquire(spec, OPTIONS, (outcome) => {
      if (!outcome.ok) return done()
      const times = { called, grantedAt: sim.now, until: sim.now }
      const unknown = { ticket: undefined, lostAt: undefined, releasedAt: undefined }
      const tenure = { lock: LOCK, token: outcome.grant.token, ...request, ...times, ...unknown }
      this.#tenures.push(tenure)
      const lock = holder.locks.hold(outcome.grant, OPTIONS)
      const releaseAt = sim.now + between(random, HOLD_MS)
      const checkMs = pick<DurationRange>(random, [CHECK_MS, CHECK_MS, SELDOM_MS])
      this.#hold(holder, { lock, tenure, releaseAt, checkMs }, done)
      if (random.below(2) === 0) this.#process.timers.soon(() => this.#disturb(holder, terms.ttlMs))
    })
  }

  #disturb({ process }: Holder, ttlMs: number): void {
    const drawn = this.#random.below(4)
    if (drawn < 2 && this.#working) process.pause(this.#random.below(2 * ttlMs))
    if (drawn === 2) process.shiftWall(between(this.#random, JUMP_MS))
  }

  #hold(holder: Holder, held: Holding, done: () => void): void {
    const { now } = this.#cluster.sim
    if (!held.lock.isHeld) return done()
    held.tenure.until = now
    if (now >= held.releaseAt) return held.lock.release(done)
    holder.process.timers.after(between(this.#random, held.checkMs), () =>
      this.#hold(holder, held, done)
    )
  }
}

/** Replies reach `process` as its own events, so they wait while it stalls. */
function contextIn({ clock, timers, random }: Process, caller: Caller): BaseContext {
  const call: BaseContext['call'] = (operation, options, done) => {
    const deliver: typeof done = (outcome) => timers.soon(() => done(outcome))
    return caller.call(operation, options, deliver, () => deliver(KILLED))
  }
  return { call, clock, timers, random }
}
