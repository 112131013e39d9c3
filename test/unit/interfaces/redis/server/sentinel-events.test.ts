import { setImmediate as settle } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { SentinelEvents } from '../../../../../src/interfaces/redis/server/sentinel-events.ts'
import { Simulator } from '../../../../../src/testing/simulation/simulator.ts'

test('only a lasting change of master is announced, and only with a quorum', async () => {
  const sim = new Simulator('sentinel events')
  const published: string[] = []
  let view = { master: 'a', hasQuorum: true }
  const events = new SentinelEvents({
    timers: sim.spawn('node').timers,
    findMaster: async () => [view.master, 1, '', 0],
    hasQuorum: async () => view.hasQuorum,
    publish: (channel, message) => published.push(`${channel} ${message}`)
  })
  const eventsWithin = async (ms: number, master: string, hasQuorum = true) => {
    view = { master, hasQuorum }
    for (let passed = 0; passed < ms; passed += 100) {
      await settle()
      sim.runUntil(sim.now + 100)
    }
    return published.splice(0).filter((event) => event.includes('shop'))
  }
  events.addName('shop')
  const unsubscribe = events.subscribe()
  expect(await eventsWithin(1_500, 'b')).toEqual([])
  expect(await eventsWithin(5_000, 'a')).toEqual([])
  expect(await eventsWithin(5_000, 'self', false)).toEqual([])
  expect(await eventsWithin(9_000, 'b')).toEqual([
    '+sdown master shop a 1',
    '+switch-master shop a 1 b 1'
  ])
  unsubscribe()
  expect(await eventsWithin(5_000, 'a')).toEqual([])
})
