import { spawnSync } from 'node:child_process'
import { globSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { expect, test } from 'vitest'
import type { Metric } from '../../../src/base/platform/metrics.ts'
import { NODE_METRICS } from '../../../src/core/server/metrics/node.ts'
import { noResults } from '../../../src/core/server/recording/request-log.ts'
import { HTTP_METRICS, HttpMetrics, metricsText } from '../../../src/interfaces/http/metrics.ts'
import { processMetrics } from '../../../src/interfaces/http/process-metrics.ts'
import { REDIS_DATABASE_METRICS } from '../../../src/interfaces/redis/feature.ts'
import { REDIS_SERVER_METRICS } from '../../../src/interfaces/redis/server/metrics.ts'
import { parseMetrics } from '../../support/http/metrics-parser.ts'

// Each shipped alert must fire on the first occurrence of its problem, and not otherwise. Without
// promtool, the rules are only checked against the metric definitions.

const FILE = 'cluster/deploy/alerts.yaml'
const TEXT = readFileSync(FILE, 'utf8')
const NAMES = [...TEXT.matchAll(/- alert: (\w+)/g)].map(([, name = '']) => name)
const RESULTS = 'keymesh_request_results_total'
const runbookOf = (name: string, base = 'docs'): string =>
  `${base}/troubleshooting.md#${name.toLowerCase()}`

const REDIS_METRICS = [...REDIS_DATABASE_METRICS, ...REDIS_SERVER_METRICS]
const PROCESS_METRICS = [...parseMetrics(await processMetrics())].map(([name, { type }]) => ({
  name,
  type,
  labels: []
}))
const METRICS = new Map(
  [...HTTP_METRICS, ...NODE_METRICS, ...REDIS_METRICS, ...PROCESS_METRICS].map(
    (metric): [string, Pick<Metric<never>, 'labels'> & { type: string }] => [metric.name, metric]
  )
)

test('each alert links to its own section of the troubleshooting page', () => {
  const page = readFileSync('docs/troubleshooting.md', 'utf8')
  expect(page.match(/(?<=^### )KeyMesh\w+$/gm)?.sort()).toEqual(NAMES.toSorted())
  const base = '{{ or $externalLabels.runbook_base "docs" }}'
  const links = NAMES.map((name) => `'${runbookOf(name, base)}'`)
  expect(TEXT.match(/(?<=runbook_url: ).+/g)).toEqual(links)
  expect(NAMES).toContain('KeyMeshNodeDown')
})

test('the long tests cause the fault of each alert, and check its timing', () => {
  const files = globSync('test/*/alerts/*.long.test.ts')
  const code = files.map((file) => readFileSync(file, 'utf8')).join('')
  const checked = code.match(/(?<=^ +\w+\.expect(Within|Before)\(')\w+/gm)
  expect([...new Set(checked)].sort()).toEqual(NAMES.toSorted())
})

test('the rules use only series that a node exports from its start', () => {
  const used = [...TEXT.matchAll(/\b((?:keymesh|nodejs|process)_\w+)(?:\{([^}]*)\})?/g)]
  expect(used.length).toBeGreaterThanOrEqual(NAMES.length)
  const http = parseMetrics(metricsText(HTTP_METRICS, new HttpMetrics()))
  for (const [, name = '', matchers = ''] of used) {
    const metric = METRICS.get(name) ?? METRICS.get(name.replace(/_bucket$/, ''))
    expect(metric, name).toBeDefined()
    for (const [, label = '', sign, value = ''] of matchers.matchAll(/(\w+)(!?=~?)"([^"]*)"/g)) {
      if (label === 'job') continue
      expect(metric?.labels, name).toContain(label)
      if (metric?.type !== 'counter' || sign?.startsWith('!')) continue
      // rate() misses the first event unless the series already exists.
      const samples = http.get(name)?.samples ?? []
      const values =
        name === RESULTS
          ? [...noResults().keys()]
          : samples.map(({ labels }) => labels[label] ?? '')
      const isThere = values.some((one) => new RegExp(`^(?:${value})$`).test(one))
      expect([name, label, value, isThere]).toEqual([name, label, value, true])
    }
  }
})

interface Case {
  readonly series: Readonly<Record<string, string>>
  readonly labels: Readonly<Record<string, string>>
  readonly summary: string
  /** The time by which the alert must fire. */
  readonly at: string
  /** The external label `runbook_base`. */
  readonly base?: string
}

const NODE = { job: 'keymesh', instance: 'a' } as const
const OF = 'job="keymesh",instance="a"'
const http = (labels: string): string => `keymesh_http_requests_total{${OF},${labels}}`
const PUT_OK = http('call="put",status="200",code=""')

/** A gauge that is 0 for 90 seconds, and `value` afterwards. */
const gauge = (name: string, value: number): Case['series'] => ({
  [`${name}{${OF}}`]: `0x5 ${value}x80`
})

/** A machine with two processes, which report `nodes` as the size of the cluster. */
const machine = (nodes: string): Case['series'] =>
  Object.fromEntries([
    [`up{${OF}}`, '1x80'],
    ...[1, 2].flatMap((number) => [
      [`keymesh_ready{${OF},process="${number}"}`, '1x80'],
      [`keymesh_nodes{${OF},process="${number}",state="up"}`, nodes]
    ])
  ])

function backupsEvery(minutes: number, count: number): Case['series'] {
  const times = Array.from({ length: count }, (_, i) => `${i * minutes * 60}x${4 * minutes - 1}`)
  return { [`keymesh_last_backup_timestamp_seconds{${OF}}`]: times.join(' ') }
}

/** Samples are 15 seconds apart, and each problem begins after 90 seconds. */
const CASES: Readonly<Record<string, Case>> = {
  KeyMeshNodeDown: {
    series: { [`up{${OF}}`]: '1x5 0x80' },
    labels: NODE,
    summary: 'Prometheus cannot scrape a',
    at: '3m'
  },
  KeyMeshClusterMissing: {
    series: { [`up{${OF}}`]: '1x5 stale', 'up{job="keymesh-west",instance="b"}': '1x260' },
    labels: { job: 'keymesh' },
    summary: 'Prometheus no longer finds any node of the job keymesh',
    at: '62m'
  },
  KeyMeshNodeMissing: {
    series: {
      // The machine b is scraped and runs one process. A fourth node joins, and is not scraped.
      ...machine('3x5 4x80'),
      'up{job="keymesh",instance="b"}': '1x80',
      'keymesh_ready{job="keymesh",instance="b"}': '1x80',
      'keymesh_nodes{job="keymesh",instance="b",state="up"}': '3x5 4x80',
      [`keymesh_nodes{${OF},process="1",state="removed"}`]: '4x80'
    },
    labels: { job: 'keymesh' },
    summary: 'Prometheus scrapes fewer than the 4 nodes of the cluster',
    at: '12m'
  },
  KeyMeshNotReady: {
    series: { [`keymesh_ready{${OF}}`]: '1x5 0x80' },
    labels: NODE,
    summary: 'a is not ready; see /readyz for the reason',
    at: '7m'
  },
  KeyMeshNoLeader: {
    series: gauge('keymesh_groups_leaderless', 3),
    labels: NODE,
    summary: 'a knows no leader for 3 Raft groups',
    at: '3m'
  },
  KeyMeshDegraded: {
    series: gauge('keymesh_cluster_health', 1),
    labels: { job: 'keymesh' },
    summary: 'The cluster is not healthy; keymesh status names the cause',
    at: '17m'
  },
  KeyMeshDamage: {
    series: gauge('keymesh_groups_damaged', 1),
    labels: NODE,
    summary: 'a has 1 damaged replicas',
    at: '2m'
  },
  KeyMeshDamageFound: {
    series: gauge('keymesh_damage_reports_total', 1),
    labels: NODE,
    summary: 'a has found damaged data within an hour',
    at: '2m'
  },
  // A single burst soon after start-up, which is visible only if the series started at 0.
  KeyMeshErrors: {
    series: {
      [PUT_OK]: '0x5 570x80',
      [http('call="put",status="503",code="unavailable"')]: '0x5 30x80',
      // Failed readiness probes do not count as errors.
      [http('call="readyzWritable",status="503",code=""')]: '0+100x80',
      [http('call="readyz",status="503",code=""')]: '0+100x80'
    },
    labels: NODE,
    summary: 'a fails over 1 % of its requests',
    at: '2m'
  },
  KeyMeshOverloaded: {
    series: { [PUT_OK]: '0x80', [http('call="put",status="429",code="overloaded"')]: '0x5 30x80' },
    labels: NODE,
    summary: 'a is overloaded and rejects requests',
    at: '2m'
  },
  KeyMeshDiskFilling: {
    // The room lasts for four hours.
    series: {
      [`keymesh_disk_room_bytes{${OF}}`]: '960x5 959-1x260',
      [`keymesh_disk_level{${OF}}`]: '0x260'
    },
    labels: NODE,
    summary: 'the disk of a will be almost full within six hours',
    at: '40m'
  },
  KeyMeshDiskLow: {
    series: gauge('keymesh_disk_level', 1),
    labels: NODE,
    summary: 'the disk of a is almost full',
    at: '2m'
  },
  KeyMeshHistoryDropped: {
    series: gauge('keymesh_history_dropped_bytes_total', 1),
    labels: NODE,
    summary: 'a has dropped history early, because a disk lacked space',
    at: '2m'
  },
  KeyMeshSlowDisk: {
    series: {
      [`keymesh_log_sync_duration_seconds_bucket{${OF},le="0.1"}`]: '0+10x80',
      [`keymesh_log_sync_duration_seconds_bucket{${OF},le="0.25"}`]: '0+10x5 60+20x80',
      [`keymesh_log_sync_duration_seconds_bucket{${OF},le="+Inf"}`]: '0+10x5 60+20x80'
    },
    labels: NODE,
    summary: 'the 99th percentile of disk syncs on a is 247ms',
    at: '10m'
  },
  KeyMeshElections: {
    series: {
      [`keymesh_raft_elections_total{${OF}}`]: '17x5 117x80',
      [`keymesh_groups{${OF}}`]: '65x80',
      [`keymesh_logs{${OF}}`]: '2x80'
    },
    labels: NODE,
    summary: 'a started more than three elections per Raft log in ten minutes',
    at: '2m'
  },
  KeyMeshFollowerBehind: {
    series: { [`keymesh_raft_follower_lag_max_entries{${OF},peer="b"}`]: '0x5 20000x80' },
    labels: { job: 'keymesh', peer: 'b' },
    summary: 'node b is 20000 entries behind',
    at: '7m'
  },
  KeyMeshClock: {
    series: gauge('keymesh_clock_offset_seconds', -3),
    labels: NODE,
    summary: 'the clock of a is off by 3s',
    at: '3m'
  },
  KeyMeshClocksSet: {
    series: gauge('keymesh_cluster_time_offset_seconds', -20),
    labels: { job: 'keymesh' },
    summary: 'Most clocks were set by 20s; check that they are right',
    at: '3m'
  },
  KeyMeshClusterTime: {
    series: gauge('keymesh_cluster_time_unrecorded_seconds', -20),
    labels: { job: 'keymesh' },
    summary: 'The clock of the cluster is off by 20s, so dates are refused; see keymesh status',
    at: '3m'
  },
  KeyMeshLongPauses: {
    series: gauge('nodejs_eventloop_lag_max_seconds', 2),
    labels: NODE,
    summary: 'a stalled for 2s',
    at: '2m'
  },
  KeyMeshTableFull: {
    series: gauge('keymesh_tables_full', 2),
    labels: NODE,
    summary: 'a has 2 quotas that are used up for some callers; see keymesh status',
    at: '2m'
  },
  KeyMeshSessions: {
    series: gauge('keymesh_group_sessions_kept_max', 8500),
    labels: NODE,
    summary: 'a partition on a has 8500 retry records that were active in the last ten minutes',
    at: '2m'
  },
  KeyMeshIdempotencyKeys: {
    series: gauge('keymesh_group_idempotency_keys_max', 45000),
    labels: NODE,
    summary: 'a partition on a has 45000 idempotency keys',
    at: '2m'
  },
  KeyMeshLogGrowth: {
    series: gauge('keymesh_log_bytes', 3 * 2 ** 30),
    labels: NODE,
    summary: 'the Raft log of a has 3GiB',
    at: '7m'
  },
  KeyMeshCertificateExpiry: {
    // A certificate that lives six days has three left, and then one.
    series: {
      [`keymesh_tls_certificate_expiry_timestamp_seconds{${OF}}`]: '259200x5 86400x80',
      [`keymesh_tls_certificate_lifetime_seconds{${OF}}`]: '518400x80'
    },
    labels: NODE,
    summary: 'the TLS certificate of a expires soon',
    at: '2m'
  },
  KeyMeshCertificateFiles: {
    series: gauge('keymesh_tls_reload_failed', 1),
    labels: NODE,
    summary: 'a cannot use its new TLS files',
    at: '2m'
  },
  KeyMeshAuditLog: {
    series: gauge('keymesh_audit_failing', 1),
    labels: NODE,
    summary: 'a cannot write its audit log',
    at: '2m'
  },
  KeyMeshDiskSlowerThanPeers: {
    series: gauge('keymesh_disk_slow', 1),
    labels: NODE,
    summary: 'the disk of a is much slower than its peers',
    at: '7m'
  },
  KeyMeshPacketLoss: {
    series: gauge('keymesh_packet_loss', 1),
    labels: NODE,
    summary: 'the network of a loses packets',
    at: '7m'
  },
  KeyMeshCriticalZone: {
    series: gauge('keymesh_zones_critical', 1),
    labels: { job: 'keymesh' },
    summary: 'The loss of one zone would stop partitions; keymesh status names it',
    at: '17m'
  },
  KeyMeshChangeBlocked: {
    // The count is briefly 0 after an election in the system group.
    series: { [`keymesh_changes_blocked{${OF},work="move"}`]: '0x5 3x25 0 3x60' },
    labels: { job: 'keymesh', work: 'move' },
    summary: 'A move is blocked; keymesh status names the cause',
    at: '17m'
  },
  KeyMeshFileDescriptors: {
    series: { ...gauge('process_open_fds', 900), [`process_max_fds{${OF}}`]: '1000x80' },
    labels: NODE,
    summary: 'a uses 90% of its file descriptors',
    at: '3m'
  },
  KeyMeshBackupAge: {
    // The test's clock starts at 0.
    series: { [`keymesh_last_backup_timestamp_seconds{${OF}}`]: `${90 - 25 * 3_600}+0x260` },
    labels: { job: 'keymesh' },
    summary: 'The cluster has no backup from the last 26 hours',
    at: '62m'
  },
  KeyMeshArchiveStopped: {
    series: backupsEvery(2, 8),
    labels: { job: 'keymesh' },
    summary: 'The continuous backup is over five minutes behind; repair it before the history ends',
    at: '20m'
  },
  KeyMeshCopyLag: {
    series: { [`keymesh_copy_timestamp_seconds{${OF},prefix="site/7/"}`]: '60x80' },
    labels: { job: 'keymesh', prefix: 'site/7/' },
    summary: 'The copy into site/7/ is behind or incomplete; check the copier',
    at: '18m'
  },
  KeyMeshStandbyLag: {
    series: {
      ...gauge('keymesh_standby_lag_seconds', 90),
      'keymesh_standby_lag_seconds{job="keymesh",instance="b"}': '600x80'
    },
    labels: { job: 'keymesh' },
    summary: 'The standby is 1m 30s behind its source; check the copier',
    at: '3m'
  },
  KeyMeshStandbyIncomplete: {
    series: {
      [`keymesh_standby_incomplete{${OF}}`]: '0x5 1x260',
      [`keymesh_standby_info{${OF},phase="following"}`]: '1x260'
    },
    labels: { job: 'keymesh' },
    summary: 'The standby has been incomplete for an hour; check the copier',
    at: '62m'
  },
  KeyMeshStandbyInterrupted: {
    series: { [`keymesh_standby_info{${OF},phase="handing-over"}`]: '_x6 1x80' },
    labels: { job: 'keymesh' },
    summary: 'A standby command has not finished; see keymesh status',
    at: '7m'
  }
}

const EXPIRING_CLIENT_CA: Case = {
  series: {
    [`keymesh_tls_client_ca_expiry_timestamp_seconds{${OF}}`]: '259200x5 86400x80',
    [`keymesh_tls_client_ca_lifetime_seconds{${OF}}`]: '518400x80'
  },
  labels: { ...NODE, certificate: 'client CA' },
  summary: 'the TLS client CA of a expires soon',
  at: '2m'
}

const MANY_REDIS_CONNECTIONS: Case = {
  series: {
    ...gauge('keymesh_redis_connections', 9_000),
    [`keymesh_redis_connections_limit{${OF}}`]: '10000x80'
  },
  labels: { ...NODE, limit: 'Redis connections' },
  summary: 'a uses 90% of its Redis connections',
  at: '3m'
}

/** A node of a second cluster, whose job has a longer name. */
const DOWN_IN_SECOND_CLUSTER: Case = {
  series: { [`up{${OF}}`]: '1x80', 'up{job="keymesh-west",instance="b"}': '1x5 0x80' },
  labels: { job: 'keymesh-west', instance: 'b' },
  summary: 'Prometheus cannot scrape b',
  at: '3m'
}

function electionsWithPlanned(count: number): Case {
  const all = CASES.KeyMeshElections as Case
  const planned = { [`keymesh_raft_planned_elections_total{${OF}}`]: `17x5 ${17 + count}x80` }
  return { ...all, series: { ...all.series, ...planned } }
}

/** Three nodes cannot replace a dead one, so they never mark it as down. */
const ONE_OF_THREE_DEAD: Case = {
  ...DOWN_IN_SECOND_CLUSTER,
  series: {
    ...machine('3x80'),
    'up{job="keymesh",instance="b"}': '1x5 0x80',
    'keymesh_ready{job="keymesh",instance="b"}': '1x5'
  },
  labels: { job: 'keymesh', instance: 'b' },
  at: '19m'
}

/** The callers use the KeyMesh client, Redis or S3. */
const withoutHttp = (name: string, code: string): Case => ({
  ...(CASES[name] as Case),
  series: {
    [`${RESULTS}{${OF},code="ok"}`]: '0x5 570x80',
    [`${RESULTS}{${OF},code="${code}"}`]: '0x5 30x80'
  }
})

test('no rule combines the series of two clusters', () => {
  expect(TEXT.match(/\b(sum|min|max|count|avg)\b(?! by \(job, cluster\b).*/g)).toBeNull()
})

/** Expects no alert after one minute, and only the alert `name` at the time `at`. */
function ruleTest(name: string, { series, labels, summary, at, base }: Case): object {
  const severity = new RegExp(`alert: ${name}\\n[^]*?severity: (\\w+)`).exec(TEXT)?.[1]
  const annotations = { summary, runbook_url: runbookOf(name, base) }
  const fired = { exp_labels: { ...labels, severity }, exp_annotations: annotations }
  return {
    name,
    interval: '15s',
    external_labels: { runbook_base: base },
    input_series: Object.entries(series).map(([one, values]) => ({ series: one, values })),
    alert_rule_test: [
      ...NAMES.map((alertname) => ({ eval_time: '1m', alertname, exp_alerts: [] })),
      ...NAMES.map((alertname) => {
        return { eval_time: at, alertname, exp_alerts: alertname === name ? [fired] : [] }
      })
    ]
  }
}

test('each problem fires its own alert and no other', (context) => {
  expect(Object.keys(CASES)).toEqual(NAMES)
  const checked = spawnSync('promtool', ['check', 'rules', FILE], { encoding: 'utf8' })
  if (checked.error !== undefined) context.skip('promtool is not installed')
  expect(checked).toMatchObject({ status: 0 })
  const directory = mkdtempSync(join(tmpdir(), 'keymesh-alerts-'))
  const file = join(directory, 'tests.yaml')
  const tests = Object.entries(CASES).map(([name, one]) => ruleTest(name, one))
  const healthy = { series: machine('2x80'), labels: {}, summary: '', at: '15m' }
  tests.push(ruleTest('no alert for a healthy machine with two processes', healthy))
  tests.push(ruleTest('KeyMeshCertificateExpiry', EXPIRING_CLIENT_CA))
  tests.push(ruleTest('KeyMeshFileDescriptors', MANY_REDIS_CONNECTIONS))
  tests.push(ruleTest('KeyMeshNodeDown', DOWN_IN_SECOND_CLUSTER))
  tests.push(ruleTest('KeyMeshNodeDown', ONE_OF_THREE_DEAD))
  tests.push(ruleTest('KeyMeshElections', electionsWithPlanned(50)))
  tests.push(ruleTest('no alert for planned elections', electionsWithPlanned(98)))
  const configuration = readFileSync('cluster/deploy/prometheus.yaml', 'utf8')
  const [, base = ''] = /external_labels: \{ runbook_base: "(.+)" \}/.exec(configuration) ?? []
  expect(base).toMatch(/^https:.*\/docs$/)
  tests.push(ruleTest('KeyMeshNodeDown', { ...DOWN_IN_SECOND_CLUSTER, base }))
  tests.push(ruleTest('KeyMeshErrors', withoutHttp('KeyMeshErrors', 'unavailable')))
  tests.push(ruleTest('KeyMeshOverloaded', withoutHttp('KeyMeshOverloaded', 'overloaded')))
  const scheduled = { ...healthy, series: backupsEvery(10, 3), at: '29m' }
  tests.push(ruleTest('no alert between scheduled backups', scheduled))
  // JSON is YAML.
  writeFileSync(file, JSON.stringify({ rule_files: [resolve(FILE)], tests }))
  const { status, stdout, stderr } = spawnSync('promtool', ['test', 'rules', file], {
    encoding: 'utf8'
  })
  rmSync(directory, { recursive: true })
  expect({ status, output: status === 0 ? '' : stdout + stderr }).toEqual({ status: 0, output: '' })
})
