import { appendFileSync, writeFileSync } from 'node:fs'
import type { Step, Transaction } from '../support/checkers/list-append/transactions.ts'

const TYPES = { ok: ':ok', failed: ':fail', unknown: ':info' } as const

interface Event {
  readonly at: number
  readonly transaction: Transaction
  readonly isInvocation: boolean
}

/**
 * Writes list-append histories as Jepsen does, one EDN map per line, so that Elle can read them.
 */
export class JepsenFile {
  readonly #path: string
  /** A Jepsen process runs one transaction at a time, and none after an unknown outcome. */
  readonly #idleProcesses: number[] = []
  #processCount = 0
  #keyCount = 0
  #index = 0

  constructor(path: string) {
    this.#path = path
    writeFileSync(path, '')
  }

  /** `history` must begin after the earlier ones have ended, and have keys of its own. */
  append(history: readonly Transaction[]): void {
    const processes = new Map<Transaction, number>()
    const keys = new Map<string, number>()
    const elements = new Map<string, number>()
    const elementOf = (element: string) =>
      elements.getOrInsertComputed(element, () => elements.size + 1)
    const format = (step: Step, isKnown: boolean): string => {
      const key = keys.getOrInsertComputed(step.key, () => this.#keyCount++)
      if (step.type === 'append') return `[:append ${key} ${elementOf(step.element)}]`
      return `[:r ${key} ${isKnown ? `[${step.elements.map(elementOf).join(' ')}]` : 'nil'}]`
    }
    const lines = eventsOf(history).map(({ at, transaction, isInvocation }) => {
      const { outcome, steps } = transaction
      const process = processes.getOrInsertComputed(transaction, () => this.#takeProcess())
      if (!isInvocation && outcome !== 'unknown') this.#idleProcesses.push(process)
      const type = isInvocation ? ':invoke' : TYPES[outcome]
      const value = steps.map((step) => format(step, type === ':ok')).join(' ')
      const head = `:index ${this.#index++}, :time ${Math.round(at * 1e6)}, :process ${process}`
      return `{${head}, :type ${type}, :f :txn, :value [${value}]}\n`
    })
    appendFileSync(this.#path, lines.join(''))
  }

  #takeProcess(): number {
    return this.#idleProcesses.pop() ?? this.#processCount++
  }
}

/** At equal times, invocations come first, because such transactions are concurrent. */
function eventsOf(history: readonly Transaction[]): Event[] {
  const events = history
    .filter(({ steps }) => steps.length > 0)
    .flatMap((transaction): Event[] => [
      { at: transaction.called, transaction, isInvocation: true },
      { at: transaction.returned ?? transaction.called, transaction, isInvocation: false }
    ])
  return events.sort((a, b) => a.at - b.at || Number(b.isInvocation) - Number(a.isInvocation))
}
