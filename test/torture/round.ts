import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Random } from '../../src/base/platform/random.ts'
import { checkFollowerReads } from '../support/checkers/register/follower-reads.ts'
import { byKey, checkLinearizable } from '../support/checkers/register/linearizable.ts'
import type { Caller } from './callers.ts'
import type { TortureCluster } from './cluster.ts'
import type { Fault } from './faults/fault.ts'
import { withLogChanges } from './faults/logs.ts'
import type { JepsenFile } from './jepsen.ts'
import { waitForCleanup } from './transaction-cleanup.ts'
import type { State } from './transactors.ts'
import { type History, Workload } from './workloads/workload.ts'

export interface Round {
  readonly name: string
  readonly cluster: TortureCluster
  readonly callers: readonly Caller[]
  readonly random: Random
  /** Upper bound for the random durations of a fault. */
  readonly msMax: number
  /** If false, the round may also change `logs` at random. */
  readonly keepsLogsSetting: boolean
  readonly jepsen: JepsenFile | undefined
  /** A load beside the round's own. It must pause until no transaction is open. */
  readonly otherLoad: { isPaused: boolean } | undefined
  readonly log: (message: string) => void
}

export interface RoundReport {
  readonly fault: string
  /** Number of injected faults. */
  readonly injections: number
  readonly counts: Readonly<Record<'ok' | 'failed' | 'unknown', number>>
  /** The transactions among `counts`. */
  readonly transactions: Readonly<Record<'ok' | 'failed' | 'unknown', number>>
  /** Number of committed bank transfers by client. The HTTP callers count as one. */
  readonly transfers: ReadonlyMap<string, number>
  /** Number of transaction status queries by result. */
  readonly queryResults: Readonly<Record<State, number>>
  /** Time from the end of the fault until the cluster was healthy; undefined if it never was. */
  readonly healedMs: number | undefined
  /**
   * Time from the last write until all transaction state was removed; undefined if not measured.
   */
  readonly cleanupMs: number | undefined
  readonly anomalies: readonly string[]
  /** Acknowledged writes, which must survive all later rounds. */
  readonly acknowledged: readonly { readonly key: string; readonly value: string }[]
}

const CALLS_BEFORE = 150
const CALLS_AFTER = 150
const CALLS_MS_MAX = 120_000

/** Injects one fault under load, waits for the cluster to recover, and checks the history. */
export async function runRound(round: Round, fault: Fault): Promise<RoundReport> {
  const { cluster, random, msMax } = round
  const workload = new Workload(round.name, random.fork('workload'))
  let injections = 0
  const log = (message: string): void => {
    injections++
    round.log(`${round.name} ${message}`)
  }
  workload.start(round.callers)
  const anomalies: string[] = []
  const expectProgress = async (when: string, calls: number): Promise<void> => {
    if (await workload.waitForCalls(calls, CALLS_MS_MAX)) return
    anomalies.push(`fewer than ${calls} calls succeeded in ${CALLS_MS_MAX} ms ${when}`)
  }
  await expectProgress('before the fault', CALLS_BEFORE)
  const context = { cluster, workload, random, msMax, log }
  const inject = (): Promise<string[]> => fault.inject(context)
  anomalies.push(...(await (round.keepsLogsSetting ? inject() : withLogChanges(context, inject))))
  cluster.heal()
  const startedAt = performance.now()
  const problem = await cluster.waitUntilHealthy()
  const healedMs = problem === undefined ? Math.round(performance.now() - startedAt) : undefined
  if (problem !== undefined) anomalies.push(`the cluster did not recover: ${problem}`)
  else await expectProgress('after the fault', CALLS_AFTER)
  await workload.stop()
  const rest = problem === undefined ? await finish(round, workload) : undefined
  anomalies.push(...(rest?.problems ?? []))
  const { history } = workload
  const violations = problem === undefined ? checkHistory(history) : checkRegisters(history)
  anomalies.push(...violations, ...cluster.unexpectedExits(), ...cluster.loggedErrors())
  if (anomalies.length > 0) saveHistory(round, history)
  round.jepsen?.append(history.transactions.lists)
  const acknowledged = history.elements.acknowledged
  const counts = countsOf(history)
  const { counts: transactions, queryResults } = history.transactions
  const totals = { counts, transactions, queryResults, transfers: transfersOf(round, history) }
  const times = { healedMs, cleanupMs: rest?.cleanupMs }
  return { fault: fault.name, injections, ...totals, ...times, anomalies, acknowledged }
}

/** Requires a healthy cluster and a stopped workload. */
async function finish(
  round: Round,
  workload: Workload
): Promise<{ readonly problems: readonly string[]; readonly cleanupMs: number }> {
  const { otherLoad = { isPaused: false } } = round
  otherLoad.isPaused = true
  const [unread, { tookMs, leftovers }] = await Promise.all([
    workload.finish(findHttpCaller(round)),
    waitForCleanup(round.cluster)
  ])
  otherLoad.isPaused = false
  return { problems: [...unread, ...leftovers], cleanupMs: tookMs }
}

/** Only HTTP callers can send idempotency keys. */
function findHttpCaller({ callers }: Round): Caller {
  const found = callers.find(({ name }) => name.startsWith('http'))
  if (found === undefined) throw new Error('a round requires an HTTP caller')
  return found
}

/** Returns the anomalies. Call `Workload.finish` first. */
export function checkHistory(history: History): string[] {
  const { counters, elements, transactions } = history
  const rest = [counters, elements, transactions].flatMap((part) => part.check())
  return [...checkRegisters(history), ...rest]
}

function checkRegisters({ registers }: History): string[] {
  const strong = registers.filter(({ guarantee }) => guarantee === undefined)
  const violations = [...byKey(strong).values()].flatMap((operations) => {
    const verdict = checkLinearizable(operations)
    return verdict.type === 'linearizable' ? [] : [`${verdict.type}: ${verdict.message}`]
  })
  return [...violations, ...checkFollowerReads(registers)]
}

function countsOf({ registers, counters, elements, transactions }: History): RoundReport['counts'] {
  const counts = { ok: 0, failed: 0, unknown: 0 }
  for (const { outcome } of registers) counts[outcome.type]++
  for (const more of [counters.counts, elements.counts, transactions.counts]) {
    counts.ok += more.ok
    counts.failed += more.failed
    counts.unknown += more.unknown
  }
  return counts
}

function transfersOf({ callers }: Round, { transactions }: History): RoundReport['transfers'] {
  const counts = new Map<string, number>()
  for (const { name, session, transactor } of callers) {
    const client = transactor.type === 'http' ? 'http' : session
    counts.set(client, (counts.get(client) ?? 0) + transactions.countTransfers(name))
  }
  return counts
}

/** Writes the histories next to the logs, for debugging. */
function saveHistory({ cluster, name }: Round, { registers, transactions }: History): void {
  const save = (message: string, all: readonly object[]): void => {
    const file = join(cluster.options.directory, `${name}.${message}.jsonl`)
    writeFileSync(file, all.map((one) => `${JSON.stringify(one)}\n`).join(''))
  }
  save('history', registers)
  save('lists', transactions.lists)
}
