import { expect, test } from 'vitest'
import { ABSENT_MS } from '../../../../src/base/protocol/timing.ts'
import type { LogReplica } from '../../../../src/core/replication/log/log-replica.ts'
import { KeptEntries } from '../../../../src/core/replication/snapshots/kept-entries.ts'

test('a log over its limit keeps no entries for a receiver that stays away', () => {
  const pins = new Set<number>()
  const state = { now: 0, isLinked: true }
  const truncator = {
    isOverUsualLimit: false,
    pin: (pin: number) => void pins.add(pin),
    unpin: (pin: number) => void pins.delete(pin)
  }
  const kept = new KeptEntries({
    nodeReplicas: { getLog: () => undefined, clock: { monotonic: () => state.now, wall: () => 0 } },
    truncator,
    isLinked: () => state.isLinked,
    isCurrent: () => false
  })
  const pinsAt = (now: number): number => {
    state.now = now
    kept.keep({ group: 1 } as LogReplica, 'receiver', 7)
    return pins.size
  }
  truncator.isOverUsualLimit = true
  expect([pinsAt(0), pinsAt(2 * ABSENT_MS)]).toEqual([1, 1])
  state.isLinked = false
  expect([pinsAt(3 * ABSENT_MS), pinsAt(3 * ABSENT_MS + 1)]).toEqual([1, 0])
  truncator.isOverUsualLimit = false
  expect(pinsAt(4 * ABSENT_MS)).toBe(1)
})
