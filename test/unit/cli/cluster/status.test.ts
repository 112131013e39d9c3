import { expect, test } from 'vitest'
import type { NodeRecord } from '../../../../src/base/protocol/cluster/map.ts'
import type { ClusterView } from '../../../../src/base/protocol/cluster/view.ts'
import { type HealthReport, NO_PROBLEMS } from '../../../../src/base/protocol/health/report.ts'
import { canStopResult } from '../../../../src/cli/cluster/can-stop.ts'
import {
  nodesResult,
  obstacleToWait,
  partitionsResult,
  shortNames,
  statusResult,
  summarize,
  summarizeView
} from '../../../../src/cli/cluster/status.ts'
import { clusterStatus } from '../../../../src/core/placement/status/cluster-status.ts'
import { InvalidOptions } from '../../../../src/node/options.ts'
import { NOTHING_KNOWN, SETTINGS } from '../../../support/state/cluster-maps.ts'

const A = '12D3KooWaaaaAAAA1111'
const B = '12D3KooWbbbbBBBB2222'
const C = '12D3KooWccccCCCC3333'
const CLUSTER = '0123456789abcdef0123456789abcdef'

function node(id: string, port: number, zone = ''): NodeRecord {
  const addresses = [`/ip4/10.0.0.1/tcp/${port}`]
  return { id, storeId: id, addresses, http: `http://10.0.0.1:${port + 1_000}`, zone, state: 'up' }
}

/** Three nodes. `leaders` lists the leaders of the system group and two partitions. */
function view(
  leaders: readonly string[],
  unreachable: readonly string[] = [],
  nodes: readonly NodeRecord[] = [node(A, 7101, 'north'), node(B, 7102), node(C, 7103)]
): ClusterView {
  const members = nodes.map(({ id }, i) => ({ replica: i + 1, node: id, voter: true }))
  return {
    map: {
      clusterId: CLUSTER,
      epoch: 7,
      clusterVersion: 7,
      settings: { ...SETTINGS, logs: 2 },
      nodes,
      placements: [0, 1, 2].map((group) => ({ group, members })),
      firstReplicas: 0,
      nextReplica: 10
    },
    leaders,
    ...NOTHING_KNOWN,
    unreachable
  }
}

const statusText = (clusterView: ClusterView) => {
  const result = statusResult(summarizeView(clusterView))
  return `${result.plain()}\nexit ${result.exitCode}`
}

test('status of a healthy cluster', () => {
  expect(statusText(view([A, B, C]))).toBe(`healthy: all nodes are up, all partitions have a leader
cluster     ${CLUSTER}, epoch 7
nodes       3 of 3 up
partitions  2 of 2 have a leader
logs        2, one for each partition
replicas    3 per partition
exit 0`)
})

test('the status ends with the load, the busiest node first', () => {
  const loads = new Map([
    [B, { busy: 0.05, requests: 0.2, transactions: 0, twoPhaseCommits: 0 }],
    [C, { busy: 1, requests: 1234.5, transactions: 400, twoPhaseCommits: 100 }]
  ])
  expect(statusText({ ...view([A, B, C]), loads })).toContain(`replicas    3 per partition
two-phase   25% of recent transactions on 2 of 3 nodes
load        CCCC3333 100% busy, 1235 requests/s
load        BBBB2222   5% busy, 0.2 requests/s
load        AAAA1111  unknown
exit 0`)
  expect(statusText({ ...view([A, B, C]), loads: new Map() })).toContain('two-phase   unknown')
})

test('--wait also waits for the merges and splits that are due or running', () => {
  const old = view([A, B, C])
  const unmerged = { ...old.map, settings: SETTINGS }
  const withLast = (fields: object) =>
    unmerged.placements.map((one) => (one.group === 2 ? { ...one, ...fields } : one))
  const merged = { ...unmerged, placements: withLast({ log: 1 }) }
  const unsplit = { ...merged, settings: { ...SETTINGS, partitions: 2, logs: 2 } }
  const splitting = { ...unsplit, placements: withLast({ change: { type: 'split', log: 1 } }) }
  const waits = (map: ClusterView['map'], waiting = 0): boolean =>
    obstacleToWait({ ...old, map, waiting }) !== undefined
  expect([old.map, merged].map((map) => waits(map))).toEqual([false, false])
  expect([unmerged, unsplit, splitting].map((map) => waits(map))).toEqual([true, true, true])
  expect([unmerged, splitting].map((map) => waits(map, 1))).toEqual([false, true])
})

test('the status shows a pending merge, and the node that blocks it', () => {
  const old = view([A, B, B])
  const due = { ...old, map: { ...old.map, settings: SETTINGS } }
  expect(statusText(due)).toContain('\npending     logs are being split or merged\n')
  const delays = [{ work: 'merge', count: 1, cause: 'slow-disk', node: C }] as const
  const blocked = withReports(due, { [A]: { delays }, [C]: { slowSyncMs: 400 } })
  expect(statusText(blocked)).toMatch(/^healthy: .*; 2 problems need attention\n/)
  expect(statusText(blocked)).toContain(`
warning     node CCCC3333 has a slow disk: recent syncs took 400 ms
hint        check the disk and what else uses it, or replace the node
waiting     1 merge waits because node CCCC3333 has a slow disk, which would stall writes
hint        check the disk and what else uses it, or replace the node
exit 0`)
  expect(nodesResult(clusterStatus(blocked)).plain()).toMatch(/^CCCC3333 +up +slow/m)
  expect(obstacleToWait(blocked)).toBeUndefined()
})

test('the status and the partitions show a shared log', () => {
  const own = view([A, B, B])
  const placements = own.map.placements.map((one) => (one.group === 2 ? { ...one, log: 1 } : one))
  const shared = { ...own, map: { ...own.map, placements } }
  expect(statusText(shared)).toContain(
    '\nlogs        1; the partitions of a log have the same leader\n'
  )
  expect(summarize(clusterStatus(shared)).partitions.logs).toBe(1)
  expect(`\n${partitionsResult(clusterStatus(shared)).plain()}\n`).toBe(`
PARTITION  STATE    LEADER    REPLICAS                    LOG
        0  serving  BBBB2222  AAAA1111 BBBB2222 CCCC3333    0
        1  serving  BBBB2222  AAAA1111 BBBB2222 CCCC3333    0
`)
})

test('status of a cluster that can be upgraded', () => {
  const versions = new Map([A, B, C].map((id) => [id, 8]))
  expect(statusText({ ...view([A, B, C]), versions }).split('\n')[6]).toBe(
    'version     7; to enable 8, run keymesh cluster upgrade'
  )
})

test('status names the nodes that run an older release than others', () => {
  const current = view([A, B, B], [C])
  const { clusterVersion } = current.map
  const versions = new Map([A, B].map((id, i) => [id, clusterVersion + i]))
  expect(statusText({ ...current, versions })).toContain(
    `\nversion     ${clusterVersion}; the nodes run different releases; not updated: AAAA1111\n`
  )
  expect(summarizeView({ ...current, versions })).toMatchObject({
    notUpdated: [A],
    downAddresses: { [C]: '10.0.0.1:7103' }
  })
})

test('status says that the upgrade of an old cluster waits', () => {
  const current = view([A, B, C])
  const old = { ...current, map: { ...current.map, clusterVersion: 3 } }
  expect(statusText(old).split('\n').slice(6, 8)).toEqual([
    'version     3; updated nodes serve no data until they have upgraded the cluster to 7',
    'hint        start the nodes that are down, or update the others too'
  ])
})

test('status with a node down is degraded and exits with 0', () => {
  expect(statusText(view([A, B, B], [C]))).toBe(`degraded: 1 node is down
cluster     ${CLUSTER}, epoch 7
nodes       2 of 3 up; down: CCCC3333 (10.0.0.1:7103)
partitions  2 of 2 have a leader
logs        2, one for each partition
replicas    3 per partition
exit 0`)
})

test('status suggests removing a down node if enough nodes remain', () => {
  const { map, ...rest } = view([A, B, B], [C])
  const text = statusText({ ...rest, map: { ...map, settings: { ...map.settings, replicas: 2 } } })
  expect(text).toContain('keymesh cluster remove CCCC3333')
})

test('status with full disks is degraded and exits with 0', () => {
  const clusterView = { ...view([A, B, B]), low: [A], full: [C] }
  expect(statusText(clusterView)).toBe(`degraded: 2 disks are almost full
cluster     ${CLUSTER}, epoch 7
nodes       3 of 3 up; low on disk space: AAAA1111, CCCC3333
partitions  2 of 2 have a leader
logs        2, one for each partition
replicas    3 per partition
exit 0`)
})

test('status exits with 1 if a leader is missing or unreachable', () => {
  expect(statusText(view(['', C, ''], [B, C])).split('\n')).toMatchObject([
    'unavailable: 2 partitions have no leader; 2 nodes are down; the system group is unavailable',
    expect.anything(),
    'nodes       1 of 3 up; down: BBBB2222 (10.0.0.1:7102), CCCC3333 (10.0.0.1:7103)',
    'partitions  0 of 2 have a leader',
    'logs        2, one for each partition',
    expect.anything(),
    'exit 1'
  ])
})

test('status reports missing replicas and too few nodes', () => {
  const grown = view([A, A, A])
  const placements = grown.map.placements.map(({ group, members }) => {
    return { group, members: group === 2 ? members.slice(0, 1) : members }
  })
  expect(statusText({ ...grown, map: { ...grown.map, placements } })).toMatch(
    /^degraded: 1 partition has fewer replicas than configured\n/
  )
  expect(statusText(view([A, A, A], [], [node(A, 7101)]))).toMatch(
    /^healthy: .*replicas {4}3 per partition, but the cluster has only 1 node$/ms
  )
})

test('the JSON summary lists node ids and partition numbers', () => {
  expect(summarize(clusterStatus(view([A, B, ''], [C])))).toEqual({
    state: 'unavailable',
    clusterId: CLUSTER,
    clusterVersion: 7,
    epoch: 7,
    replicas: 3,
    nodes: { total: 3, up: 2, down: [C], withoutRoom: [] },
    partitions: { total: 2, withLeader: 1, logs: 2, degraded: 0, withoutLeader: [1] },
    moves: { running: 0, waiting: 0 },
    system: 'serving'
  })
})

function withReports(
  base: ClusterView,
  reports: Readonly<Record<string, Partial<HealthReport>>>
): ClusterView {
  const all = [A, B, C].map((id) => [id, { ...NO_PROBLEMS, ...reports[id] }] as const)
  return { ...base, reports: new Map(all) }
}

test('status names lagging replicas, stalled disks and broken links', () => {
  const reports = { [B]: { unlinked: [C], lagging: [1] }, [C]: { isStalled: true } }
  const clusterView = withReports(view([A, A, A]), reports)
  expect(statusText(clusterView)).toBe(
    `degraded: 1 disk is stalled; 1 link is broken; 1 partition has a lagging replica
cluster     ${CLUSTER}, epoch 7
nodes       3 of 3 up; disk stalled: CCCC3333; lagging: BBBB2222
no link     BBBB2222 and CCCC3333
partitions  2 of 2 have a leader
logs        2, one for each partition
replicas    3 per partition
exit 0`
  )
  expect(statusResult(summarize(clusterStatus(clusterView)), true).exitCode).toBe(1)
})

test('a draining node may be off only once it has no replicas', () => {
  const nodes = [node(A, 1), node(B, 2), { ...node(C, 3), state: 'draining' } as const]
  const draining = view([A, B, B], [C], nodes)
  expect(statusText(draining)).toMatch(/^degraded: 1 node is down\n/)
  const { placements } = view([], [], nodes.slice(0, 2)).map
  expect(statusText({ ...draining, map: { ...draining.map, placements } })).toMatch(/^healthy/)
})

test('the count of nodes explains one that is draining', () => {
  const nodes = [node(A, 1), node(B, 2), { ...node(C, 3), state: 'draining' } as const]
  expect(statusText(view([A, B, B], [], nodes))).toContain('2 of 3 up, 1 leaving\n')
})

const inZones = (...zones: readonly string[]): ClusterView =>
  view(
    [A, B, C],
    [],
    [A, B, C].map((id, i) => node(id, i, zones[i]))
  )

test('the status names a zone that holds a majority, unless it is the only zone', () => {
  expect(statusText(inZones('east', 'east', 'west'))).toContain(`
warning     the loss of zone east would stop 2 partitions and the system group
hint        add, start or undrain nodes, so that three zones have some
exit 0`)
  for (const zones of ['abc', 'aaa', 'a', ''])
    expect(clusterStatus(inZones(...zones)).warnings).toBeUndefined()
})

test('the nodes of a zone stop together', () => {
  const zoned = inZones('east', 'east', 'west')
  expect(canStopResult(zoned, { zone: 'east' }).plain()).toBe(
    'no: zone east (AAAA1111, BBBB2222) cannot stop; 2 partitions and the system group would ' +
      'have no majority (too few replicas are in other zones)'
  )
  const west = { zone: 'west' }
  expect(canStopResult(zoned, west).json()).toMatchObject({ canStop: true, ...west, nodes: [C] })
  expect(canStopResult({ ...zoned, unreachable: [A] }, west).exitCode).toBe(1)
  expect(() => canStopResult(zoned, { zone: 'north' })).toThrow(InvalidOptions)
})

test('can-stop warns if the node could not start with its TLS files', () => {
  const reports = new Map([[C, { ...NO_PROBLEMS, tlsProblem: 'files' as const }]])
  const broken = { ...inZones('a', 'b', 'c'), reports }
  expect(canStopResult(broken, C).plain()).toMatch(/^yes: .*\nwarning: CCCC3333 may not start/)
  expect(canStopResult(broken, A).plain()).not.toContain('warning')
})

const canStopText = (clusterView: ClusterView, name: string): string => {
  const result = canStopResult(clusterView, name)
  return `${result.exitCode} ${result.plain()}`
}

test('a node can stop if all groups keep a majority of current replicas', () => {
  const healthy = view([A, B, C])
  expect(canStopText(healthy, '1111')).toBe(
    '0 yes: AAAA1111 can stop; every partition keeps a majority'
  )
  const lagging = withReports(healthy, { [C]: { lagging: [1] } })
  expect(canStopText(lagging, '1111')).toBe(
    '1 no: AAAA1111 cannot stop; 1 partition would have no majority ' +
      '(1 partition has a lagging replica)'
  )
  expect(canStopResult(lagging, B).json()).toEqual({
    canStop: false,
    nodes: [B],
    partitions: [0],
    system: false,
    links: []
  })
  expect(canStopResult(lagging, C).exitCode).toBe(0)
  expect(canStopResult({ ...healthy, full: [C] }, A).exitCode).toBe(1)
  expect(() => canStopResult(healthy, 'nobody')).toThrow('no node has the id')
  expect(() => canStopResult(healthy, 'nobody')).toThrow(InvalidOptions)
  expect(() => canStopResult(healthy, '10.0.0.1')).toThrow('use the full id')
})

test('an address means the running node, not the one whose disk it has replaced', () => {
  const other = { ...node(C, 7101), addresses: ['/ip4/10.0.0.2/tcp/7101'] }
  const rejoined = view([B, B, C], [A], [node(A, 7101), node(B, 7101), other])
  expect(canStopResult(rejoined, '10.0.0.1').json()).toMatchObject({ canStop: false, nodes: [B] })
  expect(canStopResult(rejoined, '1111').json()).toMatchObject({ canStop: true, nodes: [A] })
})

test('the processes of a machine stop together', () => {
  const other = { ...node(C, 7101), addresses: ['/ip4/10.0.0.2/tcp/7101'] }
  const shared = view([A, B, C], [], [node(A, 7101), { ...node(B, 7102), machine: A }, other])
  for (const name of [A, B, '10.0.0.1'])
    expect(canStopText(shared, name)).toMatch(
      /^1 no: AAAA1111, BBBB2222 cannot stop; 2 partitions and the system/
    )
  expect(canStopResult(shared, '10.0.0.2').exitCode).toBe(0)
})

test('a joint configuration needs a majority of both halves', () => {
  const joint = withReports(view([A, A, A]), {
    [A]: {
      voters: new Map([
        [
          1,
          [
            [A, B, C],
            [A, B]
          ]
        ]
      ])
    }
  })
  expect([A, B, C].map((id) => canStopResult(joint, id).exitCode)).toEqual([1, 1, 0])
  expect(summarize(clusterStatus({ ...joint, unreachable: [B] })).partitions.withoutLeader).toEqual(
    [0]
  )
})

test('the table of nodes', () => {
  const versions = new Map([
    [A, 2],
    [B, 1]
  ])
  const status = clusterStatus({ ...view([A, B, B], [C]), low: [B], versions })
  expect(`\n${nodesResult(status).plain()}\n`).toBe(`
NODE      STATE  DISK  ZONE   LEADS  REPLICAS  HTTP                  ADDRESS                 VERSION
AAAA1111  up     ok    north      0         2  http://10.0.0.1:8101  /ip4/10.0.0.1/tcp/7101        2
BBBB2222  up     low   -          2         2  http://10.0.0.1:8102  /ip4/10.0.0.1/tcp/7102        1
CCCC3333  down   ok    -          0         2  http://10.0.0.1:8103  /ip4/10.0.0.1/tcp/7103        -
`)
  expect(status.nodes[1]).toEqual({
    id: B,
    reachable: true,
    addresses: [`/ip4/10.0.0.1/tcp/7102/p2p/${B}`],
    http: 'http://10.0.0.1:8102',
    zone: '',
    state: 'up',
    disk: 'low',
    leads: 2,
    replicas: 2,
    version: 1
  })
})

test('the table of partitions', () => {
  const { map, ...hints } = view([A, B, ''], [C])
  const members = [
    { replica: 1, node: A, voter: true },
    { replica: 2, node: C, voter: true },
    { replica: 3, node: B, voter: false },
    { replica: 4, node: '12D3KooWdddd4444', voter: true }
  ]
  const placements = map.placements.map((placement) =>
    placement.group === 2 ? { ...placement, members } : placement
  )
  const status = clusterStatus({ map: { ...map, placements }, ...hints })
  expect(`\n${partitionsResult(status).plain()}\n`).toBe(`
PARTITION  STATE        LEADER    REPLICAS
        0  serving      BBBB2222  AAAA1111 BBBB2222 CCCC3333 (down)
        1  unavailable  -         AAAA1111 CCCC3333 (down) BBBB2222 (learner) dddd4444 (gone)
`)
  expect(partitionsResult(status).json()).toEqual({ partitions: status.partitions })
})

test('short names grow until they are unique', () => {
  expect(shortNames(['x-12345678', 'y-87654321'])('x-12345678')).toBe('12345678')
  const name = shortNames(['ax-12345678', 'bx-12345678', 'short'])
  expect(['ax-12345678', 'bx-12345678', 'short'].map(name)).toEqual([
    'ax-12345678',
    'bx-12345678',
    'short'
  ])
})
