import { expect, test } from 'vitest'
import { RelayPicker } from '../../../../../src/client/routing/links/forwarding.ts'
import { Simulator } from '../../../../../src/testing/simulation/simulator.ts'
import { groupOf, warmCluster } from '../warm.ts'

const RELAYS = ['a', 'b', 'c']

test.each([1, 2, 3, 12])('each relay is tried once if %i requests fail together', (requests) => {
  const picker = new RelayPicker(new Simulator('relays').random, new Set(RELAYS), false)
  const rounds = RELAYS.map(() => {
    const relay = picker.relayFor('far', 0) ?? 'none'
    const verdicts = Array.from({ length: requests }, () => picker.onMiss('far', relay, 0))
    return { relay, haveAllFailed: verdicts.includes(true) }
  })
  expect(rounds.map(({ relay }) => relay).sort()).toEqual(RELAYS)
  expect(rounds.map(({ haveAllFailed }) => haveAllFailed)).toEqual([false, false, true])
})

test('a write that is stuck behind a relay is repeated once the leader has a link', () => {
  const cluster = warmCluster()
  const { leader } = groupOf(cluster)
  cluster.alive.delete(leader)
  cluster.frozen.add(leader)
  cluster.dropLink(leader)
  cluster.put(2, 'key', 10_000)
  cluster.run(700)
  cluster.alive.add(leader)
  cluster.frozen.delete(leader)
  cluster.link(leader)
  cluster.run(10_000)
  expect([cluster.outcome(2).ok, cluster.applications(2)]).toEqual([true, 1])
})
