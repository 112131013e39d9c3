import { readFileSync } from 'node:fs'
import { formatDuration, formatRoundedSize } from '../../src/base/platform/units.ts'
import type { Code } from '../../src/base/protocol/errors.ts'
import * as limits from '../../src/base/protocol/limits.ts'
import { settingRows } from '../../src/base/protocol/settings/table.ts'
import { WAITING_MAX } from '../../src/core/replication/partition/held-requests.ts'
import { PESSIMISTIC_LOCKS_MAX } from '../../src/core/replication/two-phase-commit/pessimistic-locks.ts'
import { POLLS_MAX } from '../../src/core/replication/watches/watches.ts'
import { limitsForMemory, NODE_LIMITS, type NodeLimits } from '../../src/core/runtime/limits.ts'
import { clientSessionsMax } from '../../src/core/state/sessions/sessions.ts'
import { VersionedLimits } from '../../src/core/state/state-limits.ts'
import { code, formatTable } from './markdown.ts'

const MIB = 1024 ** 2
const STATE_LIMITS = new VersionedLimits(undefined).large

/** The generated sections of the reference for operators. */
export const OPERATOR_GENERATORS: Readonly<Record<string, () => string>> = {
  alerts: formatAlerts,
  'cluster-settings': formatSettings,
  'memory-limits': formatMemoryLimits,
  quotas: formatQuotas,
  'request-limits': formatRequestLimits,
  'watch-limits': formatWatchLimits
}

const count = (amount: number): string => String(amount).replace(/\B(?=(\d{3})+$)/g, ',')
const size = (bytes: number): string => formatRoundedSize(bytes).replace('.0 ', ' ')

/** Lists the alerts by severity. Each name links to its remedy. */
function formatAlerts(): string {
  const [, ...rules] = readFileSync('cluster/deploy/alerts.yaml', 'utf8').split('- alert: ')
  const bySeverity = Map.groupBy(rules, (rule) => /severity: (\w+)/.exec(rule)?.[1] ?? '')
  const rows = [...bySeverity].map(([severity, alerts]) => {
    const names = alerts.map((rule) => /^\w+/.exec(rule)?.[0] ?? '')
    const links = names.map((name) => `[${name}](../troubleshooting.md#${name.toLowerCase()})`)
    return [severity, links.join(', ')]
  })
  return formatTable(['severity', 'alerts'], rows)
}

function formatSettings(): string {
  return formatTable(
    ['setting', 'meaning', 'default', 'values', 'over HTTP'],
    settingRows().map(({ name, meaning, type, default: value, field }) => [
      code(name),
      meaning,
      type.format(value) === '' ? '(all)' : code(type.format(value)),
      type.expected,
      code(field)
    ])
  )
}

function formatRequestLimits(): string {
  const lockTtl = [limits.LOCK_TTL_MS_MIN, limits.LOCK_TTL_MS_MAX].map(formatDuration).join(' to ')
  const rows: readonly (readonly [string, string, Code])[] = [
    ['a key', `${count(limits.KEY_BYTES_MAX)} bytes`, 'too_large'],
    ['a value', size(limits.VALUE_BYTES_MAX), 'too_large'],
    ['the operations of a transaction', count(limits.TRANSACTION_OPERATIONS_MAX), 'too_large'],
    ['its conditions', count(limits.TRANSACTION_OPERATIONS_MAX), 'too_large'],
    ['its keys and values', `${count(limits.TRANSACTION_BYTES_MAX)} bytes`, 'too_large'],
    ['the TTL of a key', `1ms to ${formatDuration(limits.TTL_MS_MAX)}`, 'invalid_argument'],
    ['the timeout of a request', formatDuration(limits.TIMEOUT_MS_MAX), 'invalid_argument'],
    ['the TTL of a lock', lockTtl, 'invalid_argument'],
    ['a finite wait for a lock', formatDuration(limits.LOCK_WAIT_MS_MAX), 'invalid_argument'],
    ['the `owner` of a lock', `${limits.LOCK_OWNER_BYTES_MAX} bytes`, 'invalid_argument'],
    ['the `limit` of a shared lock', count(limits.SEMAPHORE_LIMIT_MAX), 'invalid_argument'],
    ['holders and waiters of one lock', count(STATE_LIMITS.entriesPerLockMax), 'overloaded']
  ]
  return formatTable(
    ['what', 'limit', 'beyond it'],
    rows.map(([what, limit, error]) => [what, limit, code(error)])
  )
}

function formatQuotas(): string {
  const { resultsMax, lockEntriesMax, idempotencyKeysMax, backupsMax, snapshotsMax } = STATE_LIMITS
  const bytes = size(STATE_LIMITS.idempotencyBytesMax)
  const perPartition = (amount: number): string => `${count(amount)} per partition`
  return formatTable(
    ['name in `keymesh status`', 'counts', 'room', 'one user alone gets'],
    [
      [
        'sessions',
        'retry records, one for each client that has written recently',
        perPartition(clientSessionsMax(STATE_LIMITS)),
        '60%'
      ],
      [
        'stored results',
        'results that clients have not confirmed',
        perPartition(resultsMax),
        '60%'
      ],
      ['locks', 'holders and waiters', perPartition(lockEntriesMax), '60%'],
      ['idempotency keys', '', `${perPartition(idempotencyKeysMax)}, or ${bytes}`, '60%'],
      ['backups', 'running backups', count(backupsMax), '60%'],
      ['snapshots', 'open snapshots', count(snapshotsMax), '60%'],
      [
        'pessimistic locks',
        'contended transactions',
        `${count(PESSIMISTIC_LOCKS_MAX)} per log`,
        '90%'
      ],
      ['waiting requests', 'waits for locks or transactions', perPartition(WAITING_MAX), '90%'],
      ['watches', 'waiting polls of watches', `${count(POLLS_MAX)} per node`, '90%']
    ]
  )
}

function formatMemoryLimits(): string {
  const rows: readonly (readonly [string, keyof NodeLimits])[] = [
    ['small writes in progress, and likewise large ones', 'admittedBytesMax'],
    ['large requests that are arriving or running', 'inputBytesMax'],
    ['replies that their callers have not read', 'outputBytesMax'],
    ['the reply to one Redis command', 'redisReplyBytesMax'],
    ['the keys of recently scanned ranges', 'directoryBytes']
  ]
  const machines = [2048, 1024, 512].map((mebibytes) => limitsForMemory(mebibytes * MIB))
  return formatTable(
    ['memory for', 'from 2 GiB', 'at 1 GiB', 'at 512 MiB'],
    rows.map(([what, limit]) => [what, ...machines.map((one) => size(Number(one[limit])))])
  )
}

function formatWatchLimits(): string {
  const { recentChangesMax, recentBytesMax, nodeRecentBytesMax } = NODE_LIMITS
  return formatTable(
    ['recent changes', 'limit'],
    [
      ['per partition', `${count(recentChangesMax)}, or ${size(recentBytesMax)}`],
      ['per node', size(nodeRecentBytesMax)]
    ]
  )
}
