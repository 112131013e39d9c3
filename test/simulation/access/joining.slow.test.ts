import { expect, test } from 'vitest'
import { POLICY, policyOf } from '../../../src/base/protocol/access/policy.ts'
import type { PolicyChange } from '../../../src/base/protocol/access/policy-change.ts'
import type { ClusterMap, NodeRecord } from '../../../src/base/protocol/cluster/map.ts'
import { SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import { encodeHello, type Hello } from '../../../src/base/protocol/links/handshake.ts'
import { currentPolicyOf } from '../../../src/cli/access/changes.ts'
import { policyCall } from '../../../src/client/auth/administration.ts'
import type { NodeServer } from '../../../src/core/server/node.ts'
import { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { IDENTITY_KEY, USERS } from '../../support/server/users.ts'
import { RecoveryFixture } from '../harness/recovery-fixture.ts'
import { SecuredCluster } from './secured-cluster.ts'

const APPROVED: PolicyChange = { type: 'cluster joining', needsApproval: true }
const admit = (node: string, isAdmitted = true): PolicyChange => ({
  type: 'cluster admit',
  node,
  isAdmitted
})

function approvingCluster(seed: string) {
  const secured = new SecuredCluster(seed)
  expect(secured.change(APPROVED)).toMatch(/need authentication/)
  expect(secured.enable().change(APPROVED)).toBe('')
  const { cluster } = secured
  cluster.run(500)
  return { secured, cluster, member: secured.servers[0] as NodeServer }
}

test('a node joins only once it is admitted, and stays out after its removal', () => {
  const { secured, cluster, member } = approvingCluster('joining')
  const spare = cluster.nodes[3] as SimulatedNode
  const expectRefused = (): void => {
    spare.boot()
    expect(cluster.runTo(3_000, () => spare.server?.membership.map !== undefined)).toBe(false)
    expect(spare.server?.formation.waitsFor.join()).toContain(`keymesh cluster admit ${spare.name}`)
  }
  expect(secured.change({ type: 'auth disable' })).toMatch(/need authentication/)
  for (const isAdmitted of [true, false])
    expect(secured.change(admit(spare.name, isAdmitted))).toBe('')
  cluster.run(500)
  expectRefused()
  expect(secured.change(admit(spare.name))).toBe('')
  expect(cluster.runTo(20_000, () => member.access.policy.listeners.length === 4)).toBe(true)
  expect(member.access.policy.admitted).toEqual([])

  secured.kill(spare)
  const operation = {
    type: 'change-cluster',
    change: { type: 'remove', node: spare.name }
  } as const
  spare.removalRequests++
  secured.call(secured.connect('root'), { kind: 'mutate', group: SYSTEM_GROUP, operation })
  expect(cluster.runTo(60_000, () => member.membership.others?.length === 2)).toBe(true)
  expect(secured.change(admit(spare.name))).toMatch(/was removed/)
  spare.replace()
  expectRefused()
})

test('a node that was removed before it announced its client address is no longer admitted', () => {
  const map = approvingCluster('removed early').member.membership.map as ClusterMap
  const record = { ...(map.nodes[0] as NodeRecord), id: 'gone', state: 'removed' } as const
  const policy = POLICY.encode({ ...policyOf(map), admitted: [record.id] })
  const later = { ...map, nodes: [...map.nodes, record], policy }
  expect(currentPolicyOf(later).admitted).toEqual([])
})

test('a newer epoch admits no node, over a link or through a relay', () => {
  const { membership } = approvingCluster('epoch').member
  const hello = { ...(membership.hello('node2') as Hello), nodeId: 'other', epoch: 1_000 }
  const link = {
    peer: 'other',
    role: 'node',
    hello: encodeHello(hello),
    address: undefined
  } as const
  expect(membership.checkHandshake(link)).toMatchObject({ reason: 'not_admitted' })
  expect(membership.checkRelayed(hello)).toBe('not_admitted')
})

test('a refused node with --bootstrap forms no cluster of its own', () => {
  const { secured, cluster } = approvingCluster('bootstrap')
  secured.kill(cluster.nodes[0] as SimulatedNode)
  const emptied = new SimulatedNode(cluster.sim, cluster.network, {
    name: 'emptied',
    at: 'node1',
    seeds: [],
    formation: { bootstrap: true, expect: 1, partitions: 2, replicas: 3 },
    limits: {},
    onFatal: (_, fault) => expect.fail(fault.message)
  })
  emptied.boot()
  expect(cluster.runTo(15_000, () => emptied.server?.membership.isMember === true)).toBe(false)
})

test('a recovered cluster needs a new approval for each node', () => {
  const fixture = new RecoveryFixture('approved joins')
  const change = (requested: PolicyChange): void => {
    const { server } = fixture.node(1)
    server?.call(policyCall(requested), { timeoutMs: 1_000 }, ({ ok }) => expect(ok).toBe(true))
    fixture.run(500)
  }
  fixture.boot(1, 2, 3)
  change({ type: 'user import', policy: USERS })
  for (const node of ['node1', 'node2', 'node3'])
    change({ type: 'listen', listener: { node, addresses: [node], recoveryHash: IDENTITY_KEY } })
  change({ type: 'auth enable', now: 0 })
  change(APPROVED)
  change(admit('node4'))
  expect(fixture.node(1).server?.access.policy.admitted).toEqual(['node4'])
  for (const number of [1, 2, 3]) fixture.node(number).kill()
  expect(fixture.recover(1)).not.toBeInstanceOf(Error)
  fixture.boot(1)
  const newcomer = fixture.node(4)
  const hasJoined = (): boolean => newcomer.server?.membership.isMember === true
  newcomer.boot()
  expect(fixture.runTo(3_000, hasJoined)).toBe(false)
  change(admit('node4'))
  expect(fixture.runTo(20_000, hasJoined)).toBe(true)
})
