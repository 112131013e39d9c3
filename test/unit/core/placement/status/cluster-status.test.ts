import { expect, test } from 'vitest'
import type { NodeRecord } from '../../../../../src/base/protocol/cluster/map.ts'
import type { ClusterView } from '../../../../../src/base/protocol/cluster/view.ts'
import type { AccessReport } from '../../../../../src/base/protocol/health/access.ts'
import {
  decodeHealthReport,
  encodeHealthReport,
  NO_PROBLEMS
} from '../../../../../src/base/protocol/health/report.ts'
import { clusterStatus } from '../../../../../src/core/placement/status/cluster-status.ts'
import { NOTHING_KNOWN, SETTINGS } from '../../../../support/state/cluster-maps.ts'

const NODES = ['a', 'b', 'c']

function record(id: string): NodeRecord {
  const addresses = ['/ip4/127.0.0.1/tcp/1']
  return { id, storeId: `${id}-store`, addresses, http: '', zone: '', state: 'up' }
}

function view(): ClusterView {
  const members = NODES.map((node, i) => ({ replica: i + 1, node, voter: true }))
  const map = {
    clusterId: 'cluster',
    epoch: 1,
    clusterVersion: 1,
    settings: SETTINGS,
    nodes: NODES.map(record),
    placements: [0, 1, 2].map((group) => ({ group, members })),
    firstReplicas: 0,
    nextReplica: 4
  }
  return {
    map,
    leaders: ['a', 'b', 'c'],
    ...NOTHING_KNOWN
  }
}

test('an unreachable node is down and the partitions it led are unavailable', () => {
  const status = clusterStatus({ ...view(), unreachable: ['c'] })
  expect(status.nodes.map(({ state }) => state)).toEqual(['up', 'up', 'down'])
  expect(status.system).toMatchObject({ leader: 'a', state: 'serving' })
  expect(status.partitions).toMatchObject([
    { leader: 'b', state: 'serving' },
    { leader: null, state: 'unavailable' }
  ])
})

test('without reachability data, the states come from the map', () => {
  const { nodes, partitions } = clusterStatus(view())
  expect(nodes.map(({ state }) => state)).toEqual(['up', 'up', 'up'])
  expect(partitions.map(({ state }) => state)).toEqual(['serving', 'serving'])
})

/** A node without a report on access has an older version. */
function accessWarnings(...nodes: (Partial<AccessReport> | undefined)[]) {
  const reports = NODES.map((node, i) => {
    const access = nodes[i] && { hasIssuerWithoutAuth: false, ...nodes[i] }
    return [node, decodeHealthReport(encodeHealthReport({ ...NO_PROBLEMS, access }))] as const
  })
  return clusterStatus({ ...view(), reports: new Map(reports) }).warnings
}

test.each([
  ['token', '--http-token-file'],
  ['tls', '--tls-cert'],
  ['client-certificate', '--tls-client-ca']
])('a warning names each node that lacks what another requires: %s', (name, flag) => {
  const [strict, open] = [{ [name]: true }, { [name]: false }]
  expect(accessWarnings(open, strict, open)).toMatchObject(
    ['a', 'c'].map((node) => ({ type: 'open-node', node, remedy: expect.stringContaining(flag) }))
  )
  expect(accessWarnings(open, open, {})).toBeUndefined()
  expect(accessWarnings(strict, {}, undefined)).toBeUndefined()
})

test('an issuer without authentication causes one warning', () => {
  const open = { hasIssuerWithoutAuth: true }
  expect(accessWarnings(open, open)).toMatchObject([{ type: 'open-cluster' }])
})

test.each(['files', 'expiry'] as const)('a warning names the TLS problem %s', (tlsProblem) => {
  const report = encodeHealthReport({ ...NO_PROBLEMS, tlsProblem })
  const reports = new Map([['b', decodeHealthReport(report)]])
  const { warnings } = clusterStatus({ ...view(), reports })
  expect(warnings).toMatchObject([{ type: `tls-${tlsProblem}`, node: 'b' }])
})

test('a warning names a node that alone has only a loopback address', () => {
  const local = view()
  const addresses = ['/ip4/127.0.0.1/tcp/1', '/dns/host/tcp/1']
  const nodes = local.map.nodes.map((node) => (node.id === 'b' ? node : { ...node, addresses }))
  const { warnings } = clusterStatus({ ...local, map: { ...local.map, nodes } })
  expect(warnings).toMatchObject([{ type: 'loopback-node', node: 'b' }])
  expect(clusterStatus(local).warnings).toBeUndefined()
})
