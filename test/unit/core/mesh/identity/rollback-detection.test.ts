import { expect, test } from 'vitest'
import { DiskFault } from '../../../../../src/base/platform/disk.ts'
import { seededRandom } from '../../../../../src/base/platform/random.ts'
import { BOOTS_MAX } from '../../../../../src/base/protocol/links/handshake.ts'
import { RollbackDetector } from '../../../../../src/core/mesh/identity/rollback-detection.ts'
import { SimulatedDisk } from '../../../../../src/testing/simulation/disk.ts'
import { Simulator } from '../../../../../src/testing/simulation/simulator.ts'

const PEER = '0123456789abcdef0123456789abcdef'
const OWN = 'f'.repeat(32)

type Numbers = readonly [bootCount: number, bootNonce: number, durableSequence: number]

const boot = ([bootCount, bootNonce, durableSequence]: Numbers) => ({
  storeId: PEER,
  bootCount,
  bootNonce,
  durableSequence
})
const hello = (own: Numbers, ...history: Numbers[]) => ({ ...boot(own), boots: history.map(boot) })

function machine() {
  const sim = new Simulator('rollback detection')
  const disk = new SimulatedDisk(sim, 'disk')
  let bootCount = 0
  const start = (isRelevant = true): RollbackDetector => {
    const process = sim.spawn(`boot ${++bootCount}`)
    disk.attach(process)
    const detector = new RollbackDetector({ disk, clock: process.clock })
    const log = { durableSequence: 10 * bootCount, touch: () => {}, commit: () => {} }
    const own = { storeId: OWN, bootCount, bootNonce: bootCount, log }
    detector.start({ ...own, isActive: () => true, isRelevant: () => isRelevant })
    return detector
  }
  return { sim, disk, start }
}

test('a disk is stale with a lower boot count, another nonce or a shorter log', () => {
  const detector = machine().start()
  expect(detector.isStale(hello([3, 30, 100]))).toBe(false)
  detector.observe(hello([3, 30, 100]))
  expect(detector.isStale(hello([3, 30, 90]))).toBe(false)
  expect(detector.isStale(hello([3, 31, 100]))).toBe(true)
  expect(detector.isStale(hello([2, 20, 100]))).toBe(true)
  expect(detector.isStale(hello([4, 40, 99]))).toBe(true)
  expect(detector.isStale(hello([4, 40, 100]))).toBe(false)
  detector.advance(PEER, 150)
  detector.advance(PEER, 120)
  expect(detector.isStale(hello([4, 40, 149]))).toBe(true)
  detector.observe(hello([4, 40, 150]))
  expect(detector.isStale(hello([3, 30, 150]))).toBe(true)
})

test('a copy does not catch up by restarting or by writing', () => {
  const detector = machine().start()
  detector.observe(hello([3, 30, 100]))
  expect(detector.isStale(hello([5, 50, 900], [3, 31, 100], [4, 40, 200]))).toBe(true)
  expect(detector.isStale(hello([4, 40, 900], [3, 30, 50], [4, 40, 99]))).toBe(true)
  expect(detector.isStale(hello([5, 50, 900], [3, 30, 50], [4, 40, 100]))).toBe(false)
  // An older version ran during boots 3 and 4.
  expect(detector.isStale(hello([5, 50, 900], [2, 20, 10], [5, 50, 800]))).toBe(false)
})

test('a hello survives a power cut once it is confirmed, and a status after the next sync', () => {
  const { sim, disk, start } = machine()
  const first = start()
  first.observe(hello([3, 30, 100]))
  let isDurable = false
  first.whenDurable(() => {
    isDurable = true
  })
  expect(isDurable).toBe(false)
  sim.runUntil(10)
  expect(isDurable).toBe(true)
  disk.crash(seededRandom('first'))
  const second = start()
  expect(second.isStale(hello([3, 31, 100]))).toBe(true)
  second.advance(PEER, 101)
  disk.kill()
  const third = start()
  expect(third.isStale(hello([4, 40, 100]))).toBe(true)
  third.advance(PEER, 102)
  third.tick(0, 1_000)
  sim.runUntil(100)
  expect(disk.durable('boots')).toHaveLength(disk.size('boots'))
})

test('a running node needs no further file descriptor', () => {
  const { sim, disk, start } = machine()
  const detector = start()
  disk.open = disk.replace = () => {
    throw new DiskFault('EMFILE: too many open files', { condition: 'temporary' })
  }
  detector.observe(hello([3, 30, 100]))
  detector.advance(PEER, 101)
  detector.tick(0, 1_000)
  sim.runUntil(100)
  expect(disk.durable('boots')).toHaveLength(3 * 64)
})

test('the file stays small, and a damaged record hides no other', () => {
  const { disk, start } = machine()
  const detector = start()
  detector.observe(hello([3, 30, 0]))
  for (let sequence = 1; sequence <= 5_000; sequence++) detector.advance(PEER, sequence)
  expect(disk.size('boots')).toBeLessThan(100_000)
  disk.flipBit('boots', 1_000)
  expect(start().lastSeen(PEER)?.durableSequence).toBe(5_000)
})

test('the history has the latest boots with the log position at each start', () => {
  const { start } = machine()
  for (let i = 0; i < BOOTS_MAX; i++) start()
  const { boots } = start()
  expect(boots).toHaveLength(BOOTS_MAX)
  expect(boots[0]).toMatchObject({ bootCount: 2, bootNonce: 2, durableSequence: 20 })
})

test('nodes that have left are forgotten', () => {
  const { start } = machine()
  start().observe(hello([3, 30, 100]))
  start(false).observe({ ...hello([1, 1, 0]), storeId: 'e'.repeat(32) })
  expect(start().lastSeen(PEER)).toBeUndefined()
})
