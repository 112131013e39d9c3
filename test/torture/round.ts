import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Random } from '../../src/platform/random.ts'
import { byKey, checkLinearizable } from '../simulation/checkers/linearizable.ts'
import { checkNearReads } from '../simulation/checkers/near-reads.ts'
import type { Arena } from './arena.ts'
import type { Caller } from './callers.ts'
import type { Fault } from './faults/fault.ts'
import { remainsOf } from './remains.ts'
import type { State } from './transactors.ts'
import { type History, Workload } from './workload.ts'

export interface Round {
  readonly name: string
  readonly arena: Arena
  readonly callers: readonly Caller[]
  readonly random: Random
  /** Upper bound for the random durations of a fault. */
  readonly msMax: number
  readonly say: (what: string) => void
}

export interface RoundReport {
  readonly fault: string
  /** Number of injected faults. */
  readonly strikes: number
  readonly counts: Readonly<Record<'ok' | 'failed' | 'unknown', number>>
  /** The transactions among `counts`. */
  readonly transactions: Readonly<Record<'ok' | 'failed' | 'unknown', number>>
  /** Number of transaction status queries by result. */
  readonly answers: Readonly<Record<State, number>>
  /** Time from the end of the fault until the cluster was healthy; undefined if it never was. */
  readonly healedMs: number | undefined
  /**
   * Time from the last write until all transaction state was removed; undefined if not measured.
   */
  readonly goneMs: number | undefined
  readonly anomalies: readonly string[]
  /** Acknowledged writes, which must survive all later rounds. */
  readonly settled: readonly { readonly key: string; readonly value: string }[]
}

const CALLS_BEFORE = 150
const CALLS_AFTER = 150
const CALLS_MS_MAX = 120_000

/** Injects one fault under load, waits for the cluster to recover, and checks the history. */
export async function playRound(round: Round, fault: Fault): Promise<RoundReport> {
  const { arena, random, msMax } = round
  const workload = new Workload(round.name, random.fork('workload'))
  let strikes = 0
  const note = (what: string): void => {
    strikes++
    round.say(`${round.name} ${what}`)
  }
  workload.start(round.callers)
  const anomalies: string[] = []
  const serves = async (when: string, calls: number): Promise<void> => {
    if (await workload.more(calls, CALLS_MS_MAX)) return
    anomalies.push(`fewer than ${calls} calls succeeded in ${CALLS_MS_MAX} ms ${when}`)
  }
  await serves('before the fault', CALLS_BEFORE)
  anomalies.push(...(await fault.strike({ arena, workload, random, msMax, note })))
  arena.heal()
  const began = performance.now()
  const ill = await arena.healthy()
  const healedMs = ill === undefined ? Math.round(performance.now() - began) : undefined
  if (ill !== undefined) anomalies.push(`the cluster did not recover: ${ill}`)
  else await serves('after the fault', CALLS_AFTER)
  await workload.stop()
  const rest = ill === undefined ? await settle(round, workload) : undefined
  anomalies.push(...(rest?.ills ?? []))
  const { history } = workload
  const wrong = ill === undefined ? checkHistory(history) : checkRegisters(history)
  anomalies.push(...wrong, ...arena.unexpectedEnds(), ...arena.faultsLogged())
  if (anomalies.length > 0) keep(round, history)
  const settled = history.elements.settled
  const counts = countsOf(history)
  const { counts: transactions, answers } = history.ledgers
  const told = { counts, transactions, answers }
  const times = { healedMs, goneMs: rest?.goneMs }
  return { fault: fault.name, strikes, ...told, ...times, anomalies, settled }
}

/** Requires a healthy cluster and a stopped workload. */
async function settle(
  round: Round,
  workload: Workload
): Promise<{ readonly ills: readonly string[]; readonly goneMs: number }> {
  const [unread, { tookMs, left }] = await Promise.all([
    workload.settle(lastCaller(round)),
    remainsOf(round.arena)
  ])
  return { ills: [...unread, ...left], goneMs: tookMs }
}

/** Only HTTP callers can send idempotency keys. */
function lastCaller({ callers }: Round): Caller {
  const found = callers.find(({ name }) => name.startsWith('http'))
  if (found === undefined) throw new Error('a round requires an HTTP caller')
  return found
}

/** Returns the anomalies. Call `Workload.finish` first. */
export function checkHistory(history: History): string[] {
  const { counters, elements, ledgers } = history
  const rest = [counters, elements, ledgers].flatMap((part) => part.check())
  return [...checkRegisters(history), ...rest]
}

function checkRegisters({ registers }: History): string[] {
  const strong = registers.filter(({ near }) => near === undefined)
  const wrong = [...byKey(strong).values()].flatMap((operations) => {
    const verdict = checkLinearizable(operations)
    return verdict.type === 'linearizable' ? [] : [`${verdict.type}: ${verdict.message}`]
  })
  return [...wrong, ...checkNearReads(registers)]
}

function countsOf({ registers, counters, elements, ledgers }: History): RoundReport['counts'] {
  const counts = { ok: 0, failed: 0, unknown: 0 }
  for (const { outcome } of registers) counts[outcome.type]++
  for (const more of [counters.counts, elements.counts, ledgers.counts]) {
    counts.ok += more.ok
    counts.failed += more.failed
    counts.unknown += more.unknown
  }
  return counts
}

/** Writes the histories next to the logs, for debugging. */
function keep({ arena, name }: Round, { registers, ledgers }: History): void {
  const keepAs = (what: string, all: readonly object[]): void => {
    const file = join(arena.options.directory, `${name}.${what}.jsonl`)
    writeFileSync(file, all.map((one) => `${JSON.stringify(one)}\n`).join(''))
  }
  keepAs('history', registers)
  keepAs('lists', ledgers.lists)
}
