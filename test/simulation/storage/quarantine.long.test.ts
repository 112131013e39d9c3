import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { spanOfPrefix } from '../../../src/base/protocol/reads/scan.ts'
import type { CallOperation } from '../../../src/client/routing/calls/types.ts'
import { delaysOf } from '../../../src/core/placement/status/advice.ts'
import { StateDamaged } from '../../../src/core/state/rows/damage.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { requestChange } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { serverOf } from '../logs/fixture.ts'
import {
  damage,
  Fixture,
  HOST,
  isDamaged,
  KEYS,
  keyIn,
  keysIn,
  LARGE,
  PARTITIONS,
  SCRUBS
} from './repair-fixture.ts'
import type { RowDamage } from './row-damage.ts'

// Goal: a row without a reachable copy stops only the requests that need it, and no replica
// diverges.

class LossFixture {
  readonly data: Fixture
  readonly cluster: SimulatedCluster
  readonly key: string
  readonly group: number
  /** The only node with an intact copy of `key`. It is down. */
  readonly away: SimulatedNode
  readonly running: readonly SimulatedNode[]

  constructor(value: string, kind: RowDamage = 'value', group = 2, logs = 1) {
    this.data = new Fixture({ ...SCRUBS, logs, changesLogs: true })
    this.cluster = this.data.cluster
    this.away = this.data.nodes[0]
    this.running = this.data.nodes.slice(1)
    this.group = group
    this.key = keyIn(group)
    this.data.write([this.key], value)
    this.away.kill()
    for (const node of this.running) {
      if (value !== LARGE) node.kill()
      damage(node, this.key, kind)
      if (value !== LARGE) node.boot()
    }
  }

  awaitQuarantine(): this {
    const serves = ({ server }: SimulatedNode): boolean => {
      const replica = server?.nodeReplicas.get(this.group)
      return Boolean(replica?.hasState && replica.state.quarantine && replica.leaderNode)
    }
    expect(this.cluster.runTo(30_000, () => this.running.every(serves))).toBe(true)
    return this
  }

  /** Returns 'ok', a transaction's decision, or the code and the message of the failure. */
  call(operation: CallOperation): string {
    let result = ''
    this.cluster.clients[0]?.call(operation, 15_000, (outcome) => {
      if (outcome.ok) result = outcome.kind === 'transact' ? outcome.decision.type : 'ok'
      else result = `${outcome.failure.code}: ${outcome.failure.message}`
    })
    this.cluster.runTo(20_000, () => result !== '')
    return result
  }

  get(consistency: 'strong' | 'eventual' = 'strong'): string {
    return this.call({ kind: 'get', key: utf8(this.key), consistency })
  }

  mutate(type: 'touch' | 'delete'): string {
    return this.call({ kind: 'mutate', operation: { type, key: utf8(this.key) } })
  }

  scan(keysOnly: boolean): string {
    const limits = { entriesMax: 100, bytesMax: 500_000 }
    const scan = { ...spanOfPrefix(utf8('key')), ...limits, reverse: false, keysOnly }
    return this.call({ kind: 'scan', group: this.group, scan, consistency: 'strong' })
  }

  setLogs(logs: number): void {
    expect(requestChange(this.cluster, { type: 'set', settings: { logs } })).toBe('')
    this.cluster.run(15_000)
  }

  get marks(): number[] {
    return this.running.map((node) => serverOf(node).services.damaged.counts.marks)
  }

  expectRepair(): number {
    this.away.boot()
    const isOver = (node: SimulatedNode) => !serverOf(node).membership.identity.quarantined
    expect(this.cluster.runTo(30_000, () => this.running.every(isOver))).toBe(true)
    const isMerged = (node: SimulatedNode) =>
      serverOf(node).nodeReplicas.getLog(HOST)?.states.size === PARTITIONS
    this.cluster.runTo(60_000, () => this.data.nodes.every(isMerged))
    return this.data.expectIntact()
  }
}

test.each([HOST, 2])('a lost large value in group %i fails only its own readers', (group) => {
  const fixture = new LossFixture(LARGE, 'value', group).awaitQuarantine()
  const { key, marks } = fixture
  const failures = [
    fixture.get(),
    fixture.get('eventual'),
    fixture.scan(false),
    fixture.mutate('touch')
  ]
  for (const failure of failures) expect(failure).toContain(`unavailable: the value of "${key}"`)
  expect(fixture.scan(true)).toBe('ok')
  fixture.data.write(
    KEYS.filter((other) => other !== key),
    'second'
  )
  fixture.cluster.run(15_000)
  expect(fixture.marks).toEqual(marks)
  expect(fixture.expectRepair()).toBe(0)
})

test('a get does not ask for a node that has returned', () => {
  const fixture = new LossFixture(LARGE).awaitQuarantine()
  const { away, cluster, running } = fixture
  away.boot()
  const isLinked = ({ server }: SimulatedNode) => server?.relays.isConnected(away.name) === true
  expect(cluster.runTo(10_000, () => running.every(isLinked))).toBe(true)
  cluster.run(100)
  expect(fixture.get()).toBe('ok')
})

test.each(['put', 'delete'])(
  'a %s ends the quarantine, as an intact replica applies it',
  (type) => {
    const fixture = new LossFixture(LARGE).awaitQuarantine()
    if (type === 'delete') expect([fixture.mutate('delete'), fixture.get()]).toEqual(['ok', 'ok'])
    fixture.data.write([fixture.key], 'second')
    expect(fixture.scan(false)).toBe('ok')
    expect(fixture.expectRepair()).toBe(0)
  }
)

test.each([1, PARTITIONS])(
  'a transaction that needs a lost value fails whole (%i logs)',
  (logs) => {
    const fixture = new LossFixture(LARGE, 'value', 2, logs).awaitQuarantine()
    const { key, marks } = fixture
    // The partition with the lost value comes last in one transaction, and first in the other.
    for (const other of [keyIn(1), keyIn(3)]) {
      const writes = [
        { type: 'delete', key: utf8(other) },
        { type: 'touch', key: utf8(key) }
      ] as const
      const failure = fixture.call({ kind: 'transact', checks: [], writes })
      expect(failure).toMatch(logs === 1 ? /^unavailable: the value of/ : /^(aborted|unavailable)/)
      fixture.data.calls.get(other)
      fixture.data.calls.finish()
      fixture.data.write([other], 'second')
    }
    expect(fixture.marks).toEqual(marks)
    fixture.setLogs(1)
    fixture.expectRepair()
  }
)

test.each([
  ['large', LARGE],
  ['small', 'small']
])('a lost %s value stays lost in a split', (_, value) => {
  const fixture = new LossFixture(value).awaitQuarantine()
  fixture.setLogs(PARTITIONS)
  expect(fixture.running.map((node) => serverOf(node).nodeReplicas.get(2)?.log.group)).toEqual([
    2, 2
  ])
  expect(fixture.get()).toContain('damaged on all reachable replicas')
  fixture.data.write([...keysIn(1), ...keysIn(3)], 'second')
  fixture.setLogs(1)
  fixture.expectRepair()
})

test('the status names the nodes that have lost keys, until these are repaired', () => {
  const fixture = new LossFixture(LARGE).awaitQuarantine()
  const reported = () => {
    fixture.cluster.run(2_000)
    const view = fixture.running[0]?.server?.view()
    return (
      view &&
      delaysOf(view)
        .map(({ cause, node }) => `${cause} ${node}`)
        .sort()
    )
  }
  expect(reported()).toEqual(['no-intact-copy node2', 'no-intact-copy node3'])
  fixture.expectRepair()
  expect(reported()).toEqual([])
})

test('a put succeeds although it is the first to meet the lost value', () => {
  const fixture = new LossFixture(LARGE)
  fixture.data.write([fixture.key], 'second')
  expect(fixture.expectRepair()).toBe(0)
})

test('a write that is the first to need the lost value is not committed', () => {
  const fixture = new LossFixture(LARGE)
  expect(fixture.mutate('touch')).toContain(`the value of "${fixture.key}" is damaged`)
  fixture.data.write(keysIn(2).slice(1), 'second')
  fixture.expectRepair()
})

test('a committed entry that needs the lost value waits for it', () => {
  const fixture = new Fixture()
  const { cluster, nodes } = fixture
  const operation = { type: 'touch', key: utf8(keyIn(2)) } as const
  fixture.write([keyIn(2)], LARGE)
  const running = nodes.filter((node) => node !== fixture.leader)
  const away = fixture.leader
  for (const node of running) damage(node, keyIn(2))
  cluster.clients[0]?.call({ kind: 'mutate', operation }, 1_000, () => {})
  // The intact leader dies as soon as a follower has met the damage in the committed entry.
  expect(cluster.sim.runWhile(cluster.sim.now + 5_000, () => running.some(isDamaged))).toBe(true)
  away.kill()
  cluster.run(10_000)
  expect(running.some(isDamaged)).toBe(true)
  away.boot()
  fixture.expectIntact()
})

test.each<RowDamage>(['value', 'key'])(
  'a small record with a damaged %s is never absent',
  (kind) => {
    const fixture = new LossFixture('small', kind).awaitQuarantine()
    const { key, marks } = fixture
    expect(fixture.get()).toContain(`"${key}" may be a key of partition 1 that is damaged`)
    expect(fixture.scan(true)).toMatch(/unavailable: ".*" may be a key of partition 1/)
    expect(fixture.mutate('delete')).toContain(`unavailable: "${key}" may be a key of partition 1`)
    for (const other of keysIn(2).slice(1)) fixture.data.calls.get(other)
    fixture.data.calls.finish()
    fixture.data.write([...keysIn(1), ...keysIn(2).slice(1), ...keysIn(3)], 'second')
    expect(fixture.marks).toEqual(marks)
    expect(fixture.expectRepair()).toBe(0)
  }
)

test('a committed put does not take a record with a damaged key for absent', () => {
  const fixture = new Fixture()
  const { cluster, calls, nodes } = fixture
  const [away, ...running] = nodes
  calls.put(keyIn(2), 'unflushed')
  calls.finish()
  for (const node of nodes) node.kill()
  for (const node of running) {
    damage(node, keyIn(2), 'key')
    node.boot()
  }
  cluster.run(15_000)
  expect(running.every(isDamaged)).toBe(true)
  away.boot()
  fixture.expectIntact()
})

test('a quarantine outlasts the repair of another partition and a restart', () => {
  const fixture = new LossFixture('small', 'key').awaitQuarantine()
  for (const node of fixture.running)
    serverOf(node).services.damaged.onFault(new StateDamaged(3, 'EIO'))
  expect(fixture.get()).toContain('that is damaged')
  for (const node of fixture.running) {
    node.kill()
    // Such a store serves before its rows are read.
    Object.assign(node.store.verification, { isInherited: true })
    node.boot()
    const { sim } = fixture.cluster
    sim.runWhile(sim.now + 5_000, () => node.server?.nodeReplicas.getLog(HOST) !== undefined)
    expect(isDamaged(node)).toBe(true)
  }
  expect(fixture.get()).toContain('that is damaged')
  expect(fixture.expectRepair()).toBe(0)
})
