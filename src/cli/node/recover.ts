import { DiskFault, isDiskDamage } from '../../base/platform/disk.ts'
import { isError } from '../../base/platform/errors.ts'
import { sumOf } from '../../base/platform/sum.ts'
import { formatRoundedDuration } from '../../base/platform/units.ts'
import { losslessText } from '../../base/protocol/encoding/lossless-text.ts'
import type { RecoveredPartition, Recovery } from '../../core/recovery/recovery.ts'
import { NODE_DEFAULTS } from '../../core/runtime/limits.ts'
import { UnusableData } from '../../core/runtime/unusable-data.ts'
import { LogCorrupt, StoreDamaged, StoreNewer } from '../../core/storage/errors.ts'
import { InvalidOptions } from '../../node/options.ts'
import { type CommandResult, doneWith } from '../result.ts'
import type { SettingValues } from '../settings.ts'
import { type Columns, formatTable } from '../table.ts'
import { keepCluster, restoreImages } from './edit-nodes.ts'
import { readInterruptedReport, resumeRecovery, stageRecovery } from './recovery-files.ts'

/** The output of `keymesh recover --json`. */
export interface Report {
  /** False if the directory was left unchanged. */
  readonly recovered: boolean
  readonly data: string
  /** The directory that holds the old data. */
  readonly kept?: string
  readonly node: string
  readonly clusterId: string
  readonly oldClusterId: string
  readonly replicas: number
  readonly partitions: readonly ReportedPartition[]
  readonly transactions: Recovery['transactions']
  /** These two are missing if an older version began the recovery. */
  readonly disks?: Recovery['disks']
  readonly absent?: Recovery['absent']
}

interface ReportedPartition {
  readonly partition: number
  readonly state: 'recovered' | 'differed' | 'outdated' | 'damaged' | 'empty'
  /** The keys that a `damaged` partition has lost, as its damaged records name them. */
  readonly lostKeys?: readonly string[]
  /** Why the partition is empty, or what is known about a damaged one. */
  readonly reason?: string
  readonly keys: number
  readonly committed: number
  readonly applied: number
  /** The time of the last log entry in Unix milliseconds, or null without entries. */
  readonly lastEntryAt: number | null
}

const NAMED_KEYS_MAX = 20
const DIFFERED = 'Inconsistent with other replicas, so values may be wrong'
const OUTDATED = 'The log could not be applied, so the latest writes may be missing'
const ABSENT = 'Partitions on other nodes. Put a --data for each surviving disk before the last:'

/** `keymesh recover`: builds a new single-node cluster in the last data directory. */
export async function recover(values: SettingValues): Promise<CommandResult> {
  const others = [values.get('data') ?? []].flat() as string[]
  const data = others.pop() ?? NODE_DEFAULTS.data
  const isDryRun = values.get('dryRun') === true
  const acceptsLoss = values.get('acceptDataLoss') === true
  checkFlags(values)
  try {
    const [kept, id] = ['keepCluster', 'clusterId'].map((name) => values.get(name)?.toString())
    if (kept !== undefined) return await keepCluster([...others, data], kept)
    if (values.has('restoredImages')) return await restoreImages([...others, data], id)
    const interrupted = readInterruptedReport(data)
    if (interrupted !== undefined) {
      const report = JSON.parse(interrupted) as Report
      return recoveryResult({
        ...report,
        ...(isDryRun ? { recovered: false } : { kept: await resumeRecovery(data) })
      })
    }
    const draft = await stageRecovery(data, others)
    const report = buildReport(data, draft.recovery)
    if (isDryRun || (needsConsent(report) && !acceptsLoss)) {
      await draft.discard()
      return recoveryResult({ ...report, recovered: false }, acceptsLoss)
    }
    return recoveryResult({ ...report, kept: await draft.commit(JSON.stringify(report)) })
  } catch (error) {
    throw toRecoveryError(data, error)
  }
}

/** A forgotten flag must not turn a small edit into a new cluster of one node. */
function checkFlags(values: SettingValues): void {
  if (values.has('clusterId') && !values.has('restoredImages'))
    throw new InvalidOptions('--cluster-id needs --restored-images')
  const isRebuild = values.has('dryRun') || values.has('acceptDataLoss')
  if (
    [isRebuild, values.has('restoredImages'), values.has('keepCluster')].filter(Boolean).length > 1
  )
    throw new InvalidOptions('--restored-images and --keep-cluster each exclude the other flags')
}

/**
 * Converts an error for the user. Omits the advice to replace the node, because replacing a node
 * requires a working cluster.
 */
function toRecoveryError(data: string, error: unknown): unknown {
  if (!isError(error) || error instanceof InvalidOptions) return error
  const hasAdvice = error instanceof LogCorrupt || error instanceof StoreDamaged
  const damage = error instanceof UnusableData ? error.damage : undefined
  const message = hasAdvice ? error.problem : (damage ?? error.message)
  const isBadData = [UnusableData, LogCorrupt, StoreNewer].some((type) => error instanceof type)
  if (isBadData || isDiskDamage(error)) {
    return new InvalidOptions(`${data} cannot be recovered: ${message}`, { cause: error })
  }
  if (error instanceof DiskFault) return error
  return 'syscall' in error ? new DiskFault(message, { cause: error }) : error
}

export function buildReport(
  data: string,
  { before, map, partitions, transactions, disks, absent }: Recovery
): Report {
  return {
    recovered: true,
    data,
    node: map.nodes[0]?.id ?? '',
    clusterId: map.clusterId,
    oldClusterId: before,
    replicas: map.settings.replicas,
    partitions: partitions.map(reportedPartition),
    transactions,
    disks,
    absent
  }
}

function reportedPartition(recovered: RecoveredPartition): ReportedPartition {
  const { partition, lost, differed, isOutdated, keys, committed, applied, time } = recovered
  const kept = differed ? 'differed' : isOutdated ? 'outdated' : 'recovered'
  const lastEntryAt = time === 0 ? null : time
  const figures = { keys, committed, applied, lastEntryAt }
  if (lost !== undefined) return { partition, state: 'empty', reason: lost, ...figures }
  if (recovered.dropped === undefined) return { partition, state: kept, ...figures }
  const lostKeys = recovered.dropped.keys.map((key) => losslessText(key).toWellFormed())
  const named = JSON.stringify(lostKeys.slice(0, NAMED_KEYS_MAX))
  const isProven = recovered.dropped.isComplete && kept === 'recovered'
  const others = isProven ? 'all others are intact' : 'others may be missing, outdated or undeleted'
  const reason = `${lostKeys.length} damaged keys were dropped, ${named}; ${others}`
  return { partition, state: 'damaged', reason, lostKeys, ...figures }
}

export const needsConsent = ({ partitions }: Report): boolean =>
  partitions.some(({ state }) => state !== 'recovered')

export function recoveryResult(
  report: Report,
  acceptsLoss = true,
  now = Date.now()
): CommandResult {
  const isRefused = needsConsent(report) && !acceptsLoss
  const lines = [...formatReport(report, now), ...nextSteps(report, isRefused)]
  return doneWith(report, lines.join('\n'), !isRefused)
}

function formatReport(report: Report, now: number): readonly string[] {
  const { partitions, transactions, oldClusterId, disks = [] } = report
  const place = disks.length > 1 ? 'these disks' : 'this disk'
  const age = (at: number | null): string =>
    at === null ? '' : formatRoundedDuration(Math.max(0, now - at))
  const columns: Columns<ReportedPartition> = {
    PARTITION: (row) => row.partition,
    STATE: (row) => row.state,
    KEYS: (row) => row.keys,
    COMMITTED: (row) => row.committed,
    APPLIED: (row) => row.applied,
    AGE: (row) => age(row.lastEntryAt)
  }
  const newest = Math.max(...partitions.map(({ lastEntryAt }) => lastEntryAt ?? 0))
  const uncommitted = sumOf(partitions, ({ applied, committed }) => applied - committed)
  const { committed, aborted, incomplete } = transactions
  return [
    formatTable(partitions, columns),
    '',
    newest === 0
      ? `There is no log entry of cluster ${oldClusterId} on ${place}.`
      : `Lost: all writes to cluster ${oldClusterId} made after the last log entry on ` +
        `${place}. That entry is ${age(newest)} old.`,
    `Log entries that were applied but may not have been committed: ${uncommitted}.`,
    `Open transactions resolved by the recovery: ${committed} committed, ${aborted} aborted.`,
    ...(incomplete === 0
      ? []
      : [`Committed transactions that lost some of their writes: ${incomplete}.`]),
    ...formatLosses(partitions),
    ...formatDisks(report)
  ]
}

/** Says which of the given disks are needed, and which others would help. */
function formatDisks({ disks = [], absent = [] }: Report): readonly string[] {
  const given = formatTable(disks, {
    DIRECTORY: ({ data }) => data,
    NEEDED: ({ isNeeded }) => (isNeeded ? 'yes' : 'no'),
    PARTITIONS: ({ partitions }) => partitions.length
  })
  const others = formatTable(absent, {
    NODE: ({ node }) => node,
    ADDRESS: ({ addresses }) => addresses[0]?.split('/p2p/')[0] ?? '',
    'MISSING HERE': ({ missing }) => missing.length,
    'MAY BE NEWER': ({ mayBeNewer }) => mayBeNewer.length
  })
  return [
    ...(disks.length > 1 ? ['', given] : []),
    ...(absent.length > 0 ? ['', ABSENT, others] : []),
    ''
  ]
}

/** Lists the partitions that were not fully recovered, one line per reason. */
function formatLosses(partitions: readonly ReportedPartition[]): readonly string[] {
  const byReason = new Map<string, number[]>()
  for (const { partition, state, reason } of partitions) {
    if (state === 'recovered') continue
    const explained = { empty: `Empty, ${reason}`, damaged: `Damaged, ${reason}` }
    const label = { differed: DIFFERED, outdated: OUTDATED, ...explained }[state]
    byReason.set(label, [...(byReason.get(label) ?? []), partition])
  }
  return [...byReason].map(([label, numbers]) => `${label}: ${numbers.join(', ')}.`)
}

function nextSteps(report: Report, isRefused: boolean): readonly string[] {
  const { recovered, data, kept, clusterId, replicas } = report
  if (isRefused) {
    return ['Nothing was changed. To recover despite these losses, add --accept-data-loss.']
  }
  if (!recovered) return ['Nothing was changed.']
  return [
    `${data} is now cluster ${clusterId}, with one node. The old data is in ${kept}.`,
    'Stop all other nodes of the old cluster. To rejoin, each needs an empty data directory.',
    'Do not run a second recovery: the two clusters could issue the same revisions and ' +
      'fencing tokens.',
    '  keymesh start --data DIR …                    starts this node',
    '  keymesh start --data DIR --seed ADDRESS …     adds a node, with this one as seed',
    `  keymesh cluster set replicas ${replicas} --wait         waits for full replication`
  ]
}
