import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { Consistency } from '../../../src/base/protocol/links/request.ts'
import type { CallOutcome } from '../../../src/client/routing/calls/types.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import type { Caller } from '../harness/callers.ts'
import { keysAtBothEnds } from '../harness/operations.ts'
import { callersOf, type ShapedDeps, Workers, type Workload } from '../harness/workers.ts'

const TIMEOUT_MS = 4_000
const PAUSE_MS_MAX = 250
/** Only a read that begins later than an acknowledgement must reflect it. */
const READ_AFTER_COMMIT_MS = 0.01
/** Appends stop at this length. */
const ELEMENTS_MAX = 60

interface Added {
  readonly element: string
  readonly session: string
  /** When the commit was acknowledged. */
  readonly at: number
}

interface FollowerRead {
  readonly list: string
  readonly consistency: 'session' | 'eventual'
  readonly session: string
  readonly called: number
  readonly stalenessMs: number
  readonly elements: readonly string[]
}

/**
 * Goal: despite pending intents, a `session` read sees the session's commits and an `eventual` read
 * is no staler than it reports. Method: append to two lists in transactions and read them from the
 * nearest replica, also right after the commit, when that may not have resolved the intent yet.
 */
export class FollowerReadWorkload implements Workload {
  readonly #workers: Workers
  readonly #now: () => number
  /** Two lists that grow together, in different partitions if possible. */
  readonly #lists: readonly string[]
  readonly #added: Added[] = []
  readonly #reads: FollowerRead[] = []
  #drawn = 0

  constructor(cluster: SimulatedCluster, deps: ShapedDeps) {
    this.#workers = new Workers(callersOf(cluster, deps.process), deps)
    this.#now = () => cluster.sim.now
    this.#lists = keysAtBothEnds('glance/', deps.shape.partitions)
  }

  get calls(): number {
    return this.#workers.calls
  }

  get inFlight(): number {
    return this.#workers.inFlight
  }

  start(): void {
    this.#workers.loop({ pauseMsMax: PAUSE_MS_MAX }, (caller, done) => this.#step(caller, done))
  }

  stop(): void {
    this.#workers.isRunning = false
  }

  /** `rate` is the speed of the slowest clock. */
  check(rate: number): void {
    for (const read of this.#reads) {
      const { consistency, session, called, list } = read
      const ageMs = read.stalenessMs / rate
      const required = this.#added.filter((one) =>
        consistency === 'session'
          ? one.session === session && one.at < called
          : one.at < called - ageMs
      )
      const missed = required.find(({ element }) => !read.elements.includes(element))
      if (missed === undefined) continue
      const claim = consistency === 'session' ? '' : ` with staleness ${ageMs} ms`
      throw new Violation(
        `${list}: the ${consistency} read of ${session} at ${called}${claim} lacks ` +
          `${missed.element}, which was acknowledged to ${missed.session} at ${missed.at}`
      )
    }
  }

  #step(caller: Caller, done: () => void): void {
    const drawn = this.#workers.random.below(6)
    if (drawn < 2 && this.#drawn < ELEMENTS_MAX) return this.#append(caller, done)
    const list = this.#workers.oneOf(this.#lists)
    this.#followerRead(caller, { list, consistency: drawn < 4 ? 'session' : 'eventual' }, done)
  }

  /** Appends to both lists atomically. */
  #append(caller: Caller, done: () => void): void {
    const { session } = caller
    const element = `e${++this.#drawn}`
    this.#readBoth(caller, (lists) => {
      if (lists === undefined) {
        done()
        return
      }
      const checks = lists.map(({ list, revision }) => {
        return { type: 'revision', key: utf8(list), revision } as const
      })
      const writes = lists.map(({ list, text }) => {
        return { type: 'put', key: utf8(list), value: utf8(`${text}${element} `) } as const
      })
      const operation = { kind: 'transact', checks, writes } as const
      this.#workers.call(caller, { operation, timeoutMs: TIMEOUT_MS }, (outcome) => {
        const isDone = outcome.ok && outcome.kind === 'transact'
        if (!isDone || outcome.decision.type !== 'committed') return done()
        this.#added.push({ element, session, at: this.#now() })
        // The participant that is not the anchor resolves its intent after the reply.
        const list = this.#lists[1] as string
        const end = this.#workers.begin()
        this.#workers.process.timers.after(READ_AFTER_COMMIT_MS, () => {
          this.#followerRead(caller, { list, consistency: 'session' }, done)
          end()
        })
      })
    })
  }

  #readBoth(
    caller: Caller,
    done: (lists: readonly { list: string; text: string; revision: number }[] | undefined) => void
  ): void {
    const lists: { list: string; text: string; revision: number }[] = []
    let left = this.#lists.length
    for (const list of this.#lists) {
      this.#get(caller, list, 'strong', (outcome) => {
        if (outcome.ok && outcome.kind === 'get') {
          const { record } = outcome
          const text = record === undefined ? '' : (utf8Text(record.value) ?? '')
          lists.push({ list, text, revision: record?.revision ?? 0 })
        }
        if (--left === 0) done(lists.length === this.#lists.length ? lists : undefined)
      })
    }
  }

  #followerRead(
    caller: Caller,
    { list, consistency }: Pick<FollowerRead, 'list' | 'consistency'>,
    done: () => void
  ): void {
    const { session } = caller
    const called = this.#now()
    this.#get(caller, list, consistency, (outcome) => {
      // Ignore the reply if the client has restarted.
      if (outcome.ok && outcome.kind === 'get' && caller.session === session) {
        const { record, stalenessMs } = outcome
        const text = record === undefined ? '' : (utf8Text(record.value) ?? '')
        const elements = text.split(' ')
        this.#reads.push({ list, consistency, session, called, stalenessMs, elements })
      }
      done()
    })
  }

  #get(
    caller: Caller,
    list: string,
    consistency: Consistency,
    done: (outcome: CallOutcome) => void
  ): void {
    const operation = { kind: 'get', key: utf8(list), consistency } as const
    this.#workers.call(caller, { operation, timeoutMs: TIMEOUT_MS }, done)
  }
}
