import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { spanOfPrefix } from '../../../src/base/protocol/scan.ts'
import type { CallOperation } from '../../../src/client/routing/types.ts'
import { StateDamaged } from '../../../src/core/state/damage.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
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
  SCRUBS
} from './repair-fixture.ts'
import type { RowDamage } from './row-damage.ts'

// Goal: a row without a reachable copy stops only the requests that need it, and no replica
// diverges.

class LossFixture {
  readonly data = new Fixture(SCRUBS)
  readonly cluster = this.data.cluster
  readonly key: string
  readonly group: number
  /** The only node with an intact copy of `key`. It is down. */
  readonly away = this.data.nodes[0]
  readonly running = this.data.nodes.slice(1)

  constructor(value: string, kind: RowDamage = 'value', group = 2) {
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
      const replica = server?.host.get(this.group)
      return Boolean(replica?.hasState && replica.state.quarantine && replica.leaderNode)
    }
    expect(this.cluster.runTo(30_000, () => this.running.every(serves))).toBe(true)
    return this
  }

  /** Returns 'ok', or the code and the message of the failure. */
  call(operation: CallOperation): string {
    let result = ''
    this.cluster.clients[0]?.call(operation, 15_000, (outcome) => {
      result = outcome.ok ? 'ok' : `${outcome.failure.code}: ${outcome.failure.message}`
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

  get marks(): number[] {
    return this.running.map((node) => serverOf(node).services.damaged.counts.marks)
  }

  expectRepair(): number {
    this.away.boot()
    const isOver = (node: SimulatedNode) => !serverOf(node).membership.identity.quarantined
    expect(this.cluster.runTo(30_000, () => this.running.every(isOver))).toBe(true)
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

test('a put succeeds although it is the first to meet the lost value', () => {
  const fixture = new LossFixture(LARGE)
  fixture.data.write([fixture.key], 'second')
  expect(fixture.expectRepair()).toBe(0)
})

test('a committed entry that needs the lost value waits for it', () => {
  const fixture = new LossFixture(LARGE)
  expect(fixture.mutate('touch')).toContain('is damaged on this node')
  fixture.cluster.run(10_000)
  expect(fixture.marks).toEqual([2, 2])
  fixture.expectRepair()
})

test.each<RowDamage>(['value', 'key'])(
  'a small record with a damaged %s is never absent',
  (kind) => {
    const fixture = new LossFixture('small', kind).awaitQuarantine()
    const { key, marks } = fixture
    expect(fixture.get()).toContain(`"${key}" may be a key of partition 1 that is damaged`)
    for (const failure of [fixture.scan(true), fixture.mutate('delete')])
      expect(failure).toContain('unavailable: the request may need a key of partition 1')
    for (const other of keysIn(2).slice(1)) fixture.data.calls.get(other)
    fixture.data.write([...keysIn(1), ...keysIn(3)], 'second')
    expect(fixture.marks).toEqual(marks)
    expect(fixture.expectRepair()).toBe(0)
  }
)

test('a quarantine outlasts the repair of another partition and a restart', () => {
  const fixture = new LossFixture('small', 'key').awaitQuarantine()
  for (const node of fixture.running)
    serverOf(node).services.damaged.onFault(new StateDamaged(3, 'EIO'))
  expect(fixture.get()).toContain('that is damaged')
  for (const node of fixture.running) {
    node.kill()
    // Such a store serves before its rows are read.
    const verification = { isInherited: true, confirm: () => {}, tableChecks: () => [] }
    Object.assign(node.store, { verification })
    node.boot()
    const { sim } = fixture.cluster
    sim.runWhile(sim.now + 5_000, () => node.server?.host.getLog(HOST) !== undefined)
    expect(isDamaged(node)).toBe(true)
  }
  expect(fixture.get()).toContain('that is damaged')
  expect(fixture.expectRepair()).toBe(0)
})
