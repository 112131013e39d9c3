import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { KeyCheck } from '../../../src/base/protocol/commit/transaction.ts'
import { runTransaction } from '../../../src/client/operations/transactions/transaction.ts'
import type {
  TransactionRequest,
  TransactionStep
} from '../../../src/client/operations/transactions/transaction-steps.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import { type CoinEvent, checkCoin } from '../checkers/coin.ts'
import { type Caller, contextOf, readCheckedSnapshot } from '../harness/callers.ts'
import { Workers, type Workload, type WorkloadDeps } from '../harness/workers.ts'

const TIMEOUT_MS = 4_000
const PAUSE_MS_MAX = 250
/** Several loops per caller exercise the client's per-key queues. */
const CONCURRENCY = 2
/** In different partitions if possible. */
const KEYS: readonly string[] = ['coin/here', 'coin/there', 'coin/away']

interface Coin {
  readonly location: string
  readonly moves: number
}

/**
 * Goal: snapshot reads are atomic, even for keys that are created and deleted. Method: transactions
 * move one coin between otherwise absent keys and count its moves. Every snapshot must contain the
 * coin once, and the count must never decrease.
 */
export class CoinWorkload implements Workload {
  readonly #workers: Workers
  readonly #events: CoinEvent[] = []

  constructor(callers: readonly Caller[], deps: WorkloadDeps) {
    this.#workers = new Workers(callers, deps)
  }

  get calls(): number {
    return this.#workers.calls
  }

  get inFlight(): number {
    return this.#workers.inFlight
  }

  start(): void {
    this.#workers.loop({ pauseMsMax: PAUSE_MS_MAX, concurrency: CONCURRENCY }, (caller, done) => {
      this.#step(caller, done)
    })
  }

  stop(): void {
    this.#workers.isRunning = false
  }

  readAll(): void {
    this.#read(this.#workers.first, (seen) => {
      if (seen === 'unseen') this.readAll()
    })
  }

  check(): void {
    const violation = checkCoin(this.#events)
    if (violation !== undefined) throw new Violation(`the coin: ${violation}`)
  }

  #step(caller: Caller, done: () => void): void {
    this.#read(caller, (seen) => {
      if (seen === 'unseen' || this.#workers.random.below(3) === 0) done()
      else this.#move(caller, seen, done)
    })
  }

  /** Passes `unseen` if the read failed, and undefined if there is no coin yet. */
  #read(caller: Caller, done: (seen: Coin | 'unseen' | undefined) => void): void {
    const { now: called, process, random } = this.#workers
    const end = this.#workers.begin()
    readCheckedSnapshot(
      caller,
      contextOf(caller, process, random),
      { keys: KEYS.map(utf8), timeoutMs: TIMEOUT_MS },
      (read) => {
        end()
        if (!read.ok) {
          done('unseen')
          return
        }
        const coins = read.records.flatMap((record, i): Coin[] => {
          const text = record === undefined ? undefined : utf8Text(record.value)
          return text === undefined ? [] : [{ location: KEYS[i] as string, moves: Number(text) }]
        })
        const moves = coins.map((coin) => coin.moves)
        const returned = this.#workers.now
        this.#events.push({ type: 'look', client: caller.name, called, returned, moves })
        done(coins[0])
      }
    )
  }

  #move(caller: Caller, seen: Coin | undefined, done: () => void): void {
    const { now: called, process, random } = this.#workers
    const moves = (seen?.moves ?? 0) + 1
    const to = this.#otherLocation(seen?.location)
    const over = this.#workers.begin()
    const options = { timeoutMs: TIMEOUT_MS }
    runTransaction(
      contextOf(caller, process, random),
      this.#request(seen, to, moves),
      options,
      (end) => {
        over()
        const isUnknown = !end.ok && end.failure.outcome === 'unknown'
        const outcome = isUnknown ? 'unknown' : end.ok && end.committed ? 'ok' : 'failed'
        const returned = isUnknown ? undefined : this.#workers.now
        this.#events.push({ type: 'move', client: caller.name, called, returned, moves, outcome })
        done()
      }
    )
  }

  /** Builds a transaction that moves the coin only if it is unchanged, or creates the coin. */
  #request(seen: Coin | undefined, to: string, moves: number): TransactionRequest {
    const put = (location: string): TransactionStep => ({
      type: 'put',
      key: utf8(location),
      value: utf8(String(moves))
    })
    if (seen === undefined) {
      const absent = KEYS.map((location): KeyCheck => {
        return { type: 'exists', key: utf8(location), exists: false }
      })
      return { if: absent, steps: [put(to)], otherwise: [] }
    }
    const from = utf8(seen.location)
    const isUnchanged = { type: 'value', key: from, value: utf8(String(seen.moves)) } as const
    const steps: TransactionStep[] = [{ type: 'delete', key: from }, put(to)]
    // Move the coin away and back in one transaction.
    if (this.#workers.random.below(4) === 0)
      steps.push({ type: 'delete', key: utf8(to) }, put(seen.location))
    // A read inside the transaction is locked and validated too.
    if (this.#workers.random.below(2) === 0) steps.unshift({ type: 'get', key: from })
    // Some transactions write another key if the condition fails.
    const missed: TransactionStep = { type: 'increment', key: utf8('coin/missed'), by: 1 }
    const otherwise = this.#workers.random.below(3) === 0 ? [missed] : []
    return { if: [isUnchanged], steps, otherwise }
  }

  #otherLocation(location: string | undefined): string {
    const others = KEYS.filter((other) => other !== location)
    return others[this.#workers.random.below(others.length)] as string
  }
}
