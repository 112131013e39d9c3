import { setImmediate as settle } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { SentinelEvents } from '../../../../../src/interfaces/redis/server/sentinel-events.ts'
import { Simulator } from '../../../../../src/testing/simulation/simulator.ts'

test('only the lasting loss of a master is announced, and only with a quorum', async () => {
  const sim = new Simulator('sentinel events')
  const published: string[] = []
  // Each letter is a node, beginning with the longest-running. The leader is in upper case.
  let view = { nodes: 'ab', hasQuorum: true }
  const events = new SentinelEvents({
    timers: sim.spawn('node').timers,
    findEndpoints: async () =>
      [...view.nodes].map((node) => [node.toLowerCase(), 1, '', 0, Number(/[A-Z]/.test(node))]),
    hasQuorum: async () => view.hasQuorum,
    publish: (channel, message) => published.push(`${channel} ${message}`)
  })
  const eventsWithin = async (ms: number, nodes: string, hasQuorum = true) => {
    view = { nodes, hasQuorum }
    for (let passed = 0; passed < ms; passed += 100) {
      await settle()
      sim.runUntil(sim.now + 100)
    }
    return published.splice(0).filter((event) => event.includes('shop'))
  }
  events.addName('shop')
  const unsubscribe = events.subscribe()
  expect(await eventsWithin(1_500, 'b')).toEqual([])
  expect(await eventsWithin(5_000, 'ab')).toEqual([])
  expect(await eventsWithin(5_000, 'b', false)).toEqual([])
  expect(await eventsWithin(9_000, 'b')).toEqual([
    '+sdown master shop a 1',
    '+switch-master shop a 1 b 1'
  ])
  for (const nodes of ['bCde', 'bcDe', 'bcD']) expect(await eventsWithin(5_000, nodes)).toEqual([])
  expect(await eventsWithin(5_000, 'bD')).toContain('+switch-master shop c 1 d 1')
  unsubscribe()
  expect(await eventsWithin(5_000, 'ab')).toEqual([])
})
