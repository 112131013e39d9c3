import fc from 'fast-check'
import { test } from 'vitest'
import { assert } from '../../../src/platform/assert.ts'
import { MovingGroup, NODES } from './moving-group.ts'

// Goal: whatever is written, lost, found, elected and wanted meanwhile, and however old the maps
// are that nodes go by, each step of a group is one that Raft allows and that keeps a majority; no
// voter leaves its node; and when the wishes end, the group soon has whom it should have.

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
      .map((count) => named(`learn ${count}`, (group) => group.catchUp(count)))
  },
  {
    weight: 2,
    arbitrary: late.map((by) => named(`tell ${by}`, (group) => group.announceRemovals(by)))
  },
  fc.constantFrom(1, 300).map((count) => named(`write ${count}`, (group) => group.write(count))),
  nodes.map((desired) => named(`want ${desired}`, (group) => group.setPlacement(desired))),
  node.map((one) => named(`damage ${one}`, (group) => group.damage(one))),
  fc.constant(named('renew', (group) => group.renew())),
  node.map((one) => named(`lose ${one}`, (group) => group.disconnect(one))),
  node.map((one) => named(`find ${one}`, (group) => group.reconnect(one))),
  node.map((one) => named(`elect ${one}`, (group) => group.elect(one)))
)

/** Nothing more is lost or found, and only nodes that are there are wanted. */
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
    const members = JSON.stringify(group.members)
    assert(!seen.has(members), `comes round to ${members}`)
    seen.add(members)
  }
  assert(false, `never settles: ${JSON.stringify(group.members)}`)
}

test('a group gets from any members to any others, safely and without detours', () => {
  fc.assert(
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
