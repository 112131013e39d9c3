import { expect, test } from 'vitest'
import type { StateWrite } from '../../../src/platform/state-store.ts'
import { utf8, utf8Text } from '../../../src/protocol/bytes.ts'
import { Simulator } from '../../../src/simulation/simulator.ts'
import { SimulatedStore } from '../../../src/simulation/state-store.ts'
import { CompactionScheduler } from '../../../src/storage/store-cleanup.ts'
import { stateKey, statePrefix } from '../../../src/storage/store-keys.ts'

const at = (group: number, key: string): Uint8Array => stateKey(statePrefix(group, 0), utf8(key))
const deleted = (group: number, ...keys: string[]): StateWrite[] =>
  keys.map((key) => ({ key: at(group, key), value: undefined }))

function setUp() {
  const sim = new Simulator('compaction')
  const store = new SimulatedStore(sim, 'store')
  store.attach(sim.spawn('first'))
  const ranges: string[] = []
  const watched = {
    get: store.get.bind(store),
    view: store.view.bind(store),
    write: store.write.bind(store),
    space: store.space.bind(store),
    estimateBytes: store.estimateBytes.bind(store),
    close: store.close.bind(store),
    compact: (...[first, last, done]: Parameters<SimulatedStore['compact']>) => {
      const [from, to] = [first, last].map((key) => utf8Text(key.subarray(9)))
      ranges.push(first.length === 1 ? 'all' : `${first[4]} ${from}..${to}`)
      store.compact(first, last, done)
    }
  }
  const scheduler = new CompactionScheduler(watched, (fault) => {
    throw fault
  })
  return { sim, scheduler, ranges }
}

test('groups are compacted one at a time over their deleted ranges', () => {
  const { sim, scheduler, ranges } = setUp()
  scheduler.tick(0, 'low')
  scheduler.recordDeletes(deleted(1, 'f', 'b', 'z'))
  scheduler.recordDeletes([...deleted(2, 'x'), { key: at(2, 'a'), value: utf8('not deleted') }])
  scheduler.recordDeletes(deleted(1, 'c'))
  scheduler.tick(10, 'low')
  scheduler.tick(1_000, 'low')
  expect(ranges).toEqual([])
  scheduler.tick(1_010, 'low')
  scheduler.tick(1_020, 'low')
  expect(ranges).toEqual(['1 b..z'])
  sim.runUntil(100)
  scheduler.tick(1_030, 'low')
  expect(ranges).toEqual(['1 b..z', '2 x..x'])
})

test('compaction runs only at disk level low', () => {
  const { scheduler, ranges } = setUp()
  scheduler.recordDeletes(deleted(1, 'b'))
  scheduler.tick(3_000, 'ok')
  scheduler.tick(5_000, 'ok')
  scheduler.tick(6_000, 'full')
  scheduler.tick(7_000, 'full')
  expect(ranges).toEqual([])
  scheduler.tick(7_100, 'low')
  expect(ranges).toEqual(['1 b..b'])
})

test('earlier deletes are compacted once disk space is low', () => {
  const { sim, scheduler, ranges } = setUp()
  scheduler.recordDeletes(deleted(1, 'a'))
  scheduler.tick(0, 'ok')
  scheduler.tick(1_000, 'low')
  expect(ranges).toEqual(['1 a..a'])
  sim.runUntil(100)
  // The level returns to ok before these deletes are compacted.
  scheduler.recordDeletes(deleted(2, 'b'))
  scheduler.tick(2_000, 'low')
  scheduler.tick(2_100, 'ok')
  scheduler.recordDeletes(deleted(2, 'c'))
  scheduler.tick(2_200, 'ok')
  scheduler.tick(9_000, 'low')
  expect(ranges).toEqual(['1 a..a', '2 b..c'])
})

test('the whole store is compacted once after a restart', () => {
  const { sim, scheduler, ranges } = setUp()
  scheduler.recordDeletes(deleted(1, 'a'))
  for (const now of [0, 1_000, 2_000, 3_000]) {
    scheduler.tick(now, 'low')
    sim.runUntil(now + 100)
  }
  expect(ranges).toEqual(['1 a..a', 'all'])
})
