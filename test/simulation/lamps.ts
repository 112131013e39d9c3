import { utf8 } from '../../src/protocol/bytes.ts'
import type { DataOperation } from '../../src/protocol/key-operation.ts'
import type { Check } from '../../src/protocol/transaction.ts'
import { Violation } from '../../src/simulation/violation.ts'
import { type Caller, lookAt, shellOf } from './callers.ts'
import { Crew, type Shell } from './crew.ts'

const TIMEOUT_MS = 2_000
/** Short: transactions have to meet within the few milliseconds that one takes. */
const PAUSE_MS_MAX = 20
const TTL_MS_MAX = 300
const LAMPS: readonly Uint8Array[] = ['lamp/left', 'lamp/right'].map(utf8)

/**
 * Goal: what a transaction only checks stays so until it is decided. Method: of two lamps one is
 * lit only where the other is out, which two transactions may find at once; nobody may ever see
 * both lit.
 */
export class Lamps {
  readonly #crew: Crew
  #wrong: string | undefined
  /** In some runs lamps go out by themselves. */
  readonly #fades: boolean

  constructor(callers: readonly Caller[], shell: Shell) {
    this.#crew = new Crew(callers, shell)
    this.#fades = shell.random.below(4) === 0
  }

  /** Calls made. */
  get calls(): number {
    return this.#crew.calls
  }

  get inFlight(): number {
    return this.#crew.inFlight
  }

  start(): void {
    this.#crew.keepBusy({ pauseMsMax: PAUSE_MS_MAX, hands: 2 }, (caller, done) => {
      this.#do(caller, done)
    })
  }

  stop(): void {
    this.#crew.isWorking = false
  }

  /** Requires: stopped, nothing in flight, no faults. */
  readAll(): void {
    this.#look(this.#crew.first, () => {})
  }

  /** Throws Violation. */
  check(): void {
    if (this.#wrong !== undefined) throw new Violation(`the lamps: ${this.#wrong}`)
  }

  #do(caller: Caller, done: () => void): void {
    const drawn = this.#crew.random.below(6)
    const own = this.#crew.random.below(2)
    if (drawn < 1) this.#look(caller, done)
    else if (drawn < 4) this.#light(caller, own, done)
    else this.#call(caller, { checks: [], writes: [this.#putOut(own)] }, done)
  }

  #light(caller: Caller, own: number, done: () => void): void {
    const [key, other] = [LAMPS[own] as Uint8Array, LAMPS[1 - own] as Uint8Array]
    const check: Check =
      this.#crew.random.below(2) === 0
        ? { type: 'exists', key: other, exists: false }
        : { type: 'revision', key: other, revision: 0 }
    const ttl = this.#fades ? { ttlMs: 1 + this.#crew.random.below(TTL_MS_MAX) } : {}
    const put = { type: 'put', key, value: utf8(caller.name), ...ttl } as const
    const writes: DataOperation[] = [put]
    // In any partition: so that some other node coordinates it, and the parts come in any order.
    const aside = utf8(`lamp/${caller.name} ${this.#crew.random.below(4)}`)
    if (this.#crew.random.below(2) === 0) writes.push({ type: 'increment', key: aside, by: 1 })
    this.#call(caller, { checks: [check], writes }, done)
  }

  #putOut(own: number): DataOperation {
    return { type: 'delete', key: LAMPS[own] as Uint8Array }
  }

  #look(caller: Caller, done: () => void): void {
    const { now: called, life, random } = this.#crew
    const end = this.#crew.begin()
    lookAt(
      caller,
      shellOf(caller, life, random),
      { keys: LAMPS, timeoutMs: TIMEOUT_MS },
      (read) => {
        end()
        if (read.ok && read.records.every((record) => record !== undefined)) {
          this.#wrong ??= `${caller.name} sees both lit at ${called}`
        }
        done()
      }
    )
  }

  #call(
    caller: Caller,
    work: { readonly checks: readonly Check[]; readonly writes: readonly DataOperation[] },
    done: () => void
  ): void {
    const inOrder = this.#crew.random.below(4) === 0
    const operation = { kind: 'transact', inOrder, ...work } as const
    this.#crew.call(caller, { operation, timeoutMs: TIMEOUT_MS }, done)
  }
}
