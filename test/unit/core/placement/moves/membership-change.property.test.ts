import * as fc from 'fast-check'
import { test } from 'vitest'
import { assert } from '../../../../../src/base/platform/assert.ts'
import { MovingGroup, NODES } from './moving-group.ts'

// Under random writes, failures, elections and outdated maps, every membership step is valid in
// Raft and keeps a majority, no voter is deleted, and the group finally reaches its placement.

const node = fc.constantFrom(...NODES)
const nodes = fc.uniqueArray(node, { minLength: 1, maxLength: 4 })
const late = fc.constantFrom(0, 0, 1, 1, 2)

type Action = (group: MovingGroup) => void
const named = (name: string, action: Action): Action =>
  Object.assign(action, { toString: () => name })

const action: fc.Arbitrary<Action> = fc.oneof(
  {
    weight: 8,
    arbitrary: late.map((by) => named(`step ${by}`, (group) => void group.step(by)))
  },
  {
    weight: 3,
    arbitrary: fc
      .constantFrom(1, 2, 300, 10_000)
      .map((count) => named(`catch up ${count}`, (group) => group.catchUp(count)))
  },
  {
    weight: 2,
    arbitrary: late.map((by) => named(`announce ${by}`, (group) => group.announceRemovals(by)))
  },
  fc.constantFrom(1, 300).map((count) => named(`write ${count}`, (group) => group.write(count))),
  nodes.map((desired) => named(`place on ${desired}`, (group) => group.setPlacement(desired))),
  node.map((one) => named(`damage ${one}`, (group) => group.damage(one))),
  fc.constant(named('renew', (group) => group.renew())),
  node.map((one) => named(`disconnect ${one}`, (group) => group.disconnect(one))),
  node.map((one) => named(`reconnect ${one}`, (group) => group.reconnect(one))),
  node.map((one) => named(`elect ${one}`, (group) => group.elect(one)))
)

/** Places the group on reachable nodes and steps it, without more failures, until it settles. */
function settle(group: MovingGroup, count: number): void {
  group.setPlacement(group.present.slice(-count))
  const seen = new Set<string>()
  for (let round = 0; round < 60; round++) {
    group.renew()
    group.catchUp(100_000)
    group.announceRemovals(0)
    const step = group.step(0)
    if (step === undefined && group.isSettled) return
    if (step?.type !== 'change') continue
    const members = JSON.stringify(group.configuration)
    assert(!seen.has(members), `the configuration ${members} repeats`)
    seen.add(members)
  }
  assert(false, `the group never settles: ${JSON.stringify(group.members)}`)
}

test('a group reaches any placement safely and without cycles', async () => {
  await fc.assert(
    fc.property(
      nodes,
      fc.array(action, { maxLength: 40 }),
      fc.integer({ min: 1, max: 5 }),
      (...all) => {
        const [first, actions, count] = all
        const group = new MovingGroup(first)
        for (const one of actions) one(group)
        settle(group, count)
      }
    ),
    { numRuns: Number(process.env.STEPS_RUNS ?? 1_000) }
  )
})
