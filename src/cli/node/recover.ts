import { DiskFault, isDiskDamage } from '../../platform/disk.ts'
import { UnusableData } from '../../server/data/identity.ts'
import type { RecoveredPartition, Recovery } from '../../server/data/recovery.ts'
import { NODE_DEFAULTS } from '../../server/limits.ts'
import { InvalidOptions } from '../../server/options.ts'
import { LOST, LogCorrupt, REPLACE_NODE, StoreNewer } from '../../storage/errors.ts'
import { type Answer, EXIT } from '../result.ts'
import type { Given } from '../settings.ts'
import { table } from '../table.ts'
import { aboutTime } from '../units.ts'
import { draftOf, interruptedIn, resume } from './recovery-files.ts'

/** `keymesh recover`: a new cluster of one data directory. */
export async function recover(given: Given): Promise<Answer> {
  const data = (given.get('data') as string | undefined) ?? NODE_DEFAULTS.data
  const isDry = given.get('dryRun') === true
  const accepts = given.get('acceptDataLoss') === true
  try {
    const interrupted = interruptedIn(data)
    if (interrupted !== undefined) {
      const report = JSON.parse(interrupted) as Report
      return answerOf({
        ...report,
        ...(isDry ? { recovered: false } : { kept: await resume(data) })
      })
    }
    const draft = await draftOf(data)
    const report = reportOf(data, draft.recovery)
    if (isDry || (needsConsent(report) && !accepts)) {
      await draft.discard()
      return answerOf({ ...report, recovered: false }, accepts)
    }
    const kept = await draft.accept(JSON.stringify(report))
    return answerOf({ ...report, kept }, accepts)
  } catch (error) {
    throw failureIn(data, error)
  }
}

/** In the words of this command: a damaged node of a cluster that lives is advised otherwise. */
function failureIn(data: string, error: unknown): unknown {
  if (!(error instanceof Error) || error instanceof InvalidOptions) return error
  const message = error.message.replace(LOST, '').replace(REPLACE_NODE, '').trim()
  const isTheirs = [UnusableData, LogCorrupt, StoreNewer].some((type) => error instanceof type)
  if (isTheirs || isDiskDamage(error)) {
    return new InvalidOptions(`${data} cannot be recovered: ${message}`, { cause: error })
  }
  if (error instanceof DiskFault) return error
  return 'syscall' in error ? new DiskFault(message, { cause: error }) : error
}

/** What `keymesh recover` says, with `--json` as it is. */
export interface Report {
  /** False: nothing was changed. */
  readonly recovered: boolean
  readonly data: string
  /** Where the old data is. */
  readonly kept?: string
  readonly node: string
  readonly clusterId: string
  readonly oldClusterId: string
  readonly replicas: number
  readonly partitions: readonly ReportedPartition[]
  readonly transactions: Recovery['transactions']
}

interface ReportedPartition {
  readonly partition: number
  readonly state: 'recovered' | 'differed' | 'empty'
  /** Why it is empty. */
  readonly reason?: string
  readonly keys: number
  readonly committed: number
  readonly applied: number
  /** When its last entry was written, ms since 1970; null: there is none. */
  readonly lastEntryAt: number | null
}

export function reportOf(
  data: string,
  { before, map, partitions, transactions }: Recovery
): Report {
  return {
    recovered: true,
    data,
    node: map.nodes[0]?.id ?? '',
    clusterId: map.clusterId,
    oldClusterId: before,
    replicas: map.settings.replicas,
    partitions: partitions.map(reportedPartition),
    transactions
  }
}

function reportedPartition(one: RecoveredPartition): ReportedPartition {
  const { partition, lost, differed, keys, committed, applied, time } = one
  const state = lost !== undefined ? 'empty' : differed ? 'differed' : 'recovered'
  const reason = lost === undefined ? {} : { reason: lost }
  const lastEntryAt = time === 0 ? null : time
  return { partition, state, ...reason, keys, committed, applied, lastEntryAt }
}

/** Whether the directory alone cannot give all partitions back as they were. */
export const needsConsent = ({ partitions }: Report): boolean =>
  partitions.some(({ state }) => state !== 'recovered')

/** `accepts`: what cannot be given back may be lost. */
export function answerOf(report: Report, accepts = true, now = Date.now()): Answer {
  const isRefused = needsConsent(report) && !accepts
  return {
    json: () => report,
    plain: () => [...linesOf(report, now), ...nextSteps(report, isRefused)].join('\n'),
    exitCode: isRefused ? EXIT.no : EXIT.done
  }
}

function linesOf(report: Report, now: number): readonly string[] {
  const { partitions, transactions, oldClusterId } = report
  const age = (at: number | null): string => (at === null ? '' : aboutTime(Math.max(0, now - at)))
  const columns = [
    { head: 'PARTITION', of: (row: ReportedPartition) => row.partition },
    { head: 'STATE', of: (row: ReportedPartition) => row.state },
    { head: 'KEYS', of: (row: ReportedPartition) => row.keys },
    { head: 'COMMITTED', of: (row: ReportedPartition) => row.committed },
    { head: 'APPLIED', of: (row: ReportedPartition) => row.applied },
    { head: 'AGE', of: (row: ReportedPartition) => age(row.lastEntryAt) }
  ]
  const newest = Math.max(...partitions.map(({ lastEntryAt }) => lastEntryAt ?? 0))
  const more = partitions.reduce((sum, { applied, committed }) => sum + applied - committed, 0)
  const { committed, aborted, incomplete } = transactions
  return [
    table(columns, partitions),
    '',
    newest === 0
      ? `This disk has no entry of cluster ${oldClusterId}.`
      : `Lost: what cluster ${oldClusterId} wrote after the last entry here, which is ` +
        `${age(newest)} old.`,
    `Applied beyond the last entry known to be committed: ${more} entries.`,
    `Undecided transactions: ${committed} committed, ${aborted} aborted.`,
    ...(incomplete === 0 ? [] : [`Committed transactions that lost a part: ${incomplete}.`]),
    ...reasonsOf(partitions)
  ]
}

/** Partitions that are not as they were, a line for each reason. */
function reasonsOf(partitions: readonly ReportedPartition[]): readonly string[] {
  const byReason = new Map<string, number[]>()
  for (const { partition, state, reason } of partitions) {
    if (state === 'recovered') continue
    const why = reason === undefined ? DIFFERED : `Empty, ${reason}`
    byReason.set(why, [...(byReason.get(why) ?? []), partition])
  }
  return [...byReason].map(([why, numbers]) => `${why}: ${numbers.join(', ')}.`)
}

const DIFFERED = 'Found to differ from other replicas, values may be wrong'

function nextSteps(report: Report, isRefused: boolean): readonly string[] {
  const { recovered, data, kept, clusterId, replicas } = report
  if (isRefused) {
    return ['Nothing was changed: to go on without what is lost, add --accept-data-loss.']
  }
  if (!recovered) return ['Nothing was changed.']
  return [
    '',
    `${data} is now cluster ${clusterId}, of this node alone. The old data is in ${kept}.`,
    '  keymesh start --data DIR …                    on this machine: it serves at once',
    '  keymesh start --data DIR --seed ADDRESS …     on others, with the address of this one',
    `  keymesh cluster set replicas ${replicas} --wait         ends when each partition has them`
  ]
}
