import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import {
  GUARANTEED_BYTES,
  OutputBudget,
  type Reservation,
  STALL_MS_MAX
} from '../../../../src/base/platform/output-budget.ts'
import { Simulator } from '../../../../src/testing/simulation/simulator.ts'

const MIB = 1024 * 1024

function setUp(limitMiB = 64) {
  const sim = new Simulator('budget')
  const { clock, timers } = sim.spawn('node')
  const budget = new OutputBudget(limitMiB * MIB, clock, timers)
  const run = (ms: number): void => {
    for (let passed = 0; passed < ms; passed += 100) {
      sim.runUntil(sim.now + 100)
      budget.tick(clock.monotonic())
    }
  }
  const connect = (bytesMax = Number.POSITIVE_INFINITY) => {
    const peer = { sent: undefined as number | undefined, isClosed: false }
    const granted: Reservation[] = []
    const account = budget.open({
      kind: 'http',
      bytesMax,
      progress: () => peer.sent,
      close: () => {
        peer.isClosed = true
        for (const reservation of granted) reservation.release()
      }
    })
    const request = (bytes: number): void => {
      const reservation = budget.tryReserve(account, bytes)
      if (reservation !== undefined) granted.push(reservation)
      else budget.wait(account, bytes, (later) => granted.push(later))
    }
    return { peer, account, granted, request }
  }
  return { budget, run, connect }
}

test('one connection gets at most half, and larger replies leave space for smaller ones', () => {
  const { budget, connect } = setUp()
  const greedy = connect()
  for (let i = 0; i < 100; i++) greedy.request(MIB)
  expect(greedy.granted).toHaveLength(32)
  for (const bytes of [8 * MIB, MIB, 64 * 1024]) {
    const others = Array.from({ length: 100 }, () => connect())
    for (const other of others) other.request(bytes)
    expect(others[0]?.granted).toHaveLength(1)
    expect(others[99]?.granted).toHaveLength(0)
  }
  expect(budget.usedBytes).toBeLessThanOrEqual(budget.bytesMax)
})

test('a connection gets its guaranteed bytes from an exhausted budget', () => {
  const { budget, connect } = setUp()
  budget.setBuffered(connect().account, 100 * MIB)
  const { account } = connect()
  expect(budget.tryReserve(account, GUARANTEED_BYTES)).toBeDefined()
  expect(budget.tryReserve(account, 1)).toBeUndefined()
})

test('replies that exceed the budget are granted one at a time, and block no others', () => {
  const { budget, run, connect } = setUp()
  const [first, second] = [connect(), connect()]
  first.request(100 * MIB)
  second.request(100 * MIB)
  run(100)
  expect([first.granted.length, second.granted.length]).toEqual([1, 0])
  expect(budget.allows(connect().account, 8 * MIB)).toBe(true)
  first.peer.sent = 0
  first.granted[0]?.release()
  run(100)
  expect(second.granted, 'the first reply is still being sent').toHaveLength(0)
  first.peer.sent = undefined
  run(100)
  expect(second.granted).toHaveLength(1)
})

test('shared bytes count once, until their last reservation ends', () => {
  const { budget, connect } = setUp()
  const event = {}
  const all = Array.from({ length: 900 }, () => budget.tryReserve(connect().account, MIB, event))
  for (const reservation of all) {
    expect(budget.usedBytes).toBe(MIB)
    reservation?.release()
    reservation?.release()
  }
  expect(budget.usedBytes).toBe(0)
})

test('the largest stalled connection is closed, but only if another one needs its bytes', () => {
  const { budget, run, connect } = setUp()
  const [slow, large, small, waiter] = [connect(), connect(), connect(), connect()]
  slow.request(24 * MIB)
  large.request(16 * MIB)
  small.request(4 * MIB)
  for (const { peer } of [slow, large, small, waiter]) peer.sent = 0
  const runWithSlowReader = (ms: number): void => {
    for (let second = 0; second < ms / 1_000; second++) {
      slow.peer.sent = (slow.peer.sent ?? 0) + 1
      run(1_000)
    }
  }
  runWithSlowReader(2 * STALL_MS_MAX)
  expect(budget.closed.http).toBe(0)
  waiter.request(12 * MIB)
  runWithSlowReader(1_000)
  expect([slow, large, small].map(({ peer }) => peer.isClosed)).toEqual([false, true, false])
  expect(waiter.granted).toHaveLength(1)
})

test('a connection at its own limit closes nobody', () => {
  const { run, connect } = setUp()
  const link = connect(8 * MIB)
  link.peer.sent = 0
  for (let i = 0; i < 20; i++) link.request(MIB)
  run(2 * STALL_MS_MAX)
  expect(link.granted).toHaveLength(8)
  expect(link.peer.isClosed).toBe(false)
})

test('every request is granted, and at most one overdraws the budget', async () => {
  const requests = fc.array(fc.tuple(fc.nat(5), fc.integer({ min: 1, max: 20 * MIB })))
  await fc.assert(
    fc.property(requests, (list) => {
      const { budget, run, connect } = setUp(16)
      const connections = Array.from({ length: 6 }, (_, i) => connect(i < 3 ? 4 * MIB : undefined))
      for (const [at, bytes] of list) connections[at]?.request(bytes)
      for (let released = 0; released < list.length; released++) {
        run(100)
        expect(budget.usedBytes).toBeLessThanOrEqual(36 * MIB + 6 * GUARANTEED_BYTES)
        const holder = connections.find(({ granted }) => granted.length > 0)
        expect(holder).toBeDefined()
        holder?.granted.shift()?.release()
      }
      expect([budget.usedBytes, budget.waitingConnections]).toEqual([0, 0])
    })
  )
})
