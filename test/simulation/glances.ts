import { utf8, utf8Text } from '../../src/protocol/bytes.ts'
import type { Consistency } from '../../src/protocol/request.ts'
import type { CallOutcome } from '../../src/routing/types.ts'
import { Violation } from '../../src/simulation/violation.ts'
import type { Caller } from './callers.ts'
import { Crew, type Shell } from './crew.ts'

const TIMEOUT_MS = 4_000
const PAUSE_MS_MAX = 250
/** Two lists that grow together, in partitions of their own where there are as many. */
const LISTS: readonly string[] = ['glance/left', 'glance/right']
/** Then both begin anew: what comes later is looked for in vain. */
const ELEMENTS_MAX = 60

interface Added {
  readonly element: string
  readonly session: string
  /** When its writer was told. */
  readonly at: number
}

/** A read that asked for less than all there is. */
interface Glance {
  readonly list: string
  readonly consistency: 'session' | 'eventual'
  readonly session: string
  readonly called: number
  readonly stalenessMs: number
  readonly elements: readonly string[]
}

/**
 * Goal: `session` and `eventual` reads keep their promises beside transactions: a session sees what
 * it committed, and an answer is no older than it says, whatever intents stand in its way. Method:
 * transactions that append to two lists, and reads of the nearest replica.
 */
export class Glances {
  readonly #crew: Crew
  readonly #now: () => number
  readonly #added: Added[] = []
  readonly #glances: Glance[] = []
  #drawn = 0

  constructor(callers: readonly Caller[], shell: Shell & { readonly now: () => number }) {
    this.#crew = new Crew(callers, shell)
    this.#now = shell.now
  }

  /** Calls made. */
  get calls(): number {
    return this.#crew.calls
  }

  get inFlight(): number {
    return this.#crew.inFlight
  }

  start(): void {
    this.#crew.keepBusy({ pauseMsMax: PAUSE_MS_MAX }, (caller, done) => this.#do(caller, done))
  }

  stop(): void {
    this.#crew.isWorking = false
  }

  /**
   * Throws Violation. `rate`: that of the slowest clock; claims of `claimMsMax` and more rest on
   * clocks that somebody set.
   */
  check({ rate, claimMsMax }: { readonly rate: number; readonly claimMsMax: number }): void {
    for (const glance of this.#glances) {
      const { consistency, session, called, list } = glance
      const ageMs = glance.stalenessMs / rate
      if (consistency === 'eventual' && glance.stalenessMs >= claimMsMax) continue
      const owed = this.#added.filter((one) =>
        consistency === 'session'
          ? one.session === session && one.at < called
          : one.at < called - ageMs
      )
      const missed = owed.find(({ element }) => !glance.elements.includes(element))
      if (missed === undefined) continue
      const claim = consistency === 'session' ? '' : ` that is said to be ${ageMs} ms old`
      throw new Violation(
        `a glance at ${list}: the ${consistency} read of ${session} at ${called}${claim} lacks ` +
          `${missed.element}, which ${missed.session} was told of at ${missed.at}`
      )
    }
  }

  #do(caller: Caller, done: () => void): void {
    const drawn = this.#crew.random.below(6)
    if (drawn < 2 && this.#drawn < ELEMENTS_MAX) this.#append(caller, done)
    else this.#glance(caller, drawn < 4 ? 'session' : 'eventual', done)
  }

  /** To both lists, or to none. */
  #append(caller: Caller, done: () => void): void {
    const { session } = caller
    const element = `e${++this.#drawn}`
    this.#readBoth(caller, (shown) => {
      if (shown === undefined) {
        done()
        return
      }
      const checks = shown.map(({ list, revision }) => {
        return { type: 'revision', key: utf8(list), revision } as const
      })
      const writes = shown.map(({ list, text }) => {
        return { type: 'put', key: utf8(list), value: utf8(`${text}${element} `) } as const
      })
      const operation = { kind: 'transact', checks, writes, inOrder: false } as const
      this.#crew.call(caller, { operation, timeoutMs: TIMEOUT_MS }, (outcome) => {
        const isDone = outcome.ok && outcome.kind === 'transact'
        if (isDone && outcome.decision.type === 'committed') {
          this.#added.push({ element, session, at: this.#now() })
        }
        done()
      })
    })
  }

  #readBoth(
    caller: Caller,
    done: (shown: readonly { list: string; text: string; revision: number }[] | undefined) => void
  ): void {
    const shown: { list: string; text: string; revision: number }[] = []
    let left = LISTS.length
    for (const list of LISTS) {
      this.#get(caller, list, 'strong', (outcome) => {
        if (outcome.ok && outcome.kind === 'get') {
          const { record } = outcome
          const text = record === undefined ? '' : (utf8Text(record.value) ?? '')
          shown.push({ list, text, revision: record?.revision ?? 0 })
        }
        if (--left === 0) done(shown.length === LISTS.length ? shown : undefined)
      })
    }
  }

  #glance(caller: Caller, consistency: Glance['consistency'], done: () => void): void {
    const { session } = caller
    const called = this.#now()
    const list = this.#crew.oneOf(LISTS)
    this.#get(caller, list, consistency, (outcome) => {
      // What one life of a client asked, another does not hear.
      if (outcome.ok && outcome.kind === 'get' && caller.session === session) {
        const { record, stalenessMs } = outcome
        const text = record === undefined ? '' : (utf8Text(record.value) ?? '')
        const elements = text.split(' ')
        this.#glances.push({ list, consistency, session, called, stalenessMs, elements })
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
    this.#crew.call(caller, { operation, timeoutMs: TIMEOUT_MS }, done)
  }
}
