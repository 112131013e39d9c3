import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import {
  type AbortReason,
  InputBudget,
  type InputKind,
  PROGRESS_BYTES_MIN
} from '../../../../src/base/platform/input-budget.ts'
import { GUARANTEED_BYTES, STALL_MS_MAX } from '../../../../src/base/platform/output-budget.ts'
import { Simulator } from '../../../../src/testing/simulation/simulator.ts'

const MIB = 1024 * 1024

function setUp(limitMiB = 16) {
  const sim = new Simulator('budget')
  const { clock, timers } = sim.spawn('node')
  const budget = new InputBudget(limitMiB * MIB, timers)
  const run = (ms = 100): void => {
    for (let passed = 0; passed < ms; passed += 100) {
      sim.runUntil(sim.now + 100)
      budget.tick(clock.monotonic())
    }
  }
  const send = (bytes: number, kind: InputKind = 'redis') => {
    const claim = budget.open({
      kind,
      progress: () => sender.sent,
      abort: (reason) => {
        sender.state = reason
        sender.release()
      }
    })
    const sender = {
      claim,
      sent: 0 as number | undefined,
      state: 'reading' as 'reading' | 'waiting' | AbortReason,
      release: () => budget.release(claim),
      resize: (size: number): void => {
        if (!budget.resizeOrWait(claim, size, () => (sender.state = 'reading')))
          sender.state = 'waiting'
      }
    }
    sender.resize(bytes)
    return sender
  }
  return { budget, run, send }
}

const statesOf = (...senders: { state: string }[]): string =>
  senders.map(({ state }) => state).join(' ')

test('smaller requests and other interfaces pass waiting ones', () => {
  const { run, send } = setUp()
  const large = [send(7 * MIB), send(7 * MIB), send(7 * MIB)]
  const others = [send(MIB), send(25 * MIB, 'http')]
  run()
  expect(statesOf(...large, ...others)).toBe('reading reading waiting reading reading')
})

test('a small request needs no budget', () => {
  const { budget, send } = setUp(0)
  send(MIB)
  expect(statesOf(send(GUARANTEED_BYTES), send(GUARANTEED_BYTES + 1))).toBe('reading waiting')
  expect(budget.usedBytes).toBe(MIB)
})

test('the overdraft goes to the longest waiter', () => {
  const { budget, run, send } = setUp()
  const [first, second, third] = [send(20 * MIB), send(20 * MIB), send(20 * MIB)]
  second.resize(21 * MIB)
  first.release()
  first.resize(20 * MIB)
  run()
  expect(statesOf(first, second, third)).toBe('waiting reading waiting')
  expect([budget.usedBytes, budget.waits]).toEqual([21 * MIB, 3])
})

test('requests that grow in steps all finish, within the budget and one overdraft', async () => {
  const steps = fc.array(fc.integer({ min: 1, max: MIB }), { maxLength: 8 })
  await fc.assert(
    fc.property(fc.array(steps, { minLength: 10, maxLength: 40 }), (requests) => {
      const { budget, run, send } = setUp(2)
      const open = new Map(requests.map((sizes) => [send(0), [...sizes]]))
      while (open.size > 0) {
        const reading = [...open].filter(([{ state }]) => state === 'reading')
        expect(reading.length).toBeGreaterThan(0)
        for (const [sender, sizes] of reading) {
          const added = sizes.pop()
          if (added === undefined) open.delete(sender)
          sender.resize(added === undefined ? 0 : sender.claim.bytes + added)
        }
        run()
        expect(budget.usedBytes).toBeLessThanOrEqual((2 + 8) * MIB)
      }
      expect([budget.usedBytes, budget.waitingConnections]).toEqual([0, 0])
    }),
    { numRuns: 30 }
  )
})

test('a stalled sender is aborted only if it keeps others waiting', () => {
  const { budget, run, send } = setUp()
  const senders = [send(MIB), send(7 * MIB), send(7 * MIB)]
  run(2 * STALL_MS_MAX)
  expect(budget.closed.redis).toBe(0)
  senders.push(send(7 * MIB))
  run(200)
  expect(statesOf(...senders)).toBe('reading stalled stalled reading')
  expect(budget.closed.redis).toBe(2)
})

test.each([
  ['slow', (step: number) => step * PROGRESS_BYTES_MIN, 'reading'],
  ['waiting for the node', () => undefined, 'reading'],
  ['sending single bytes', (step: number) => step, 'stalled']
])('a sender that is %s', (_, sentAt, state) => {
  const { run, send } = setUp()
  const [sender, waiter] = [send(20 * MIB), send(7 * MIB)]
  waiter.resize(20 * MIB)
  for (let step = 0; step < 3; step++) {
    sender.sent = sentAt(step)
    run(STALL_MS_MAX - 1_000)
  }
  expect(sender.state).toBe(state)
  expect(waiter.state).not.toBe('stalled')
})

test('a rejected request also ends stalled senders', () => {
  const { budget, run, send } = setUp()
  const [stalled, { claim }] = [send(20 * MIB, 'libp2p'), send(0, 'libp2p')]
  run(STALL_MS_MAX)
  expect(budget.resizeOrReject(claim, 20 * MIB)).toBe(false)
  run(200)
  expect([stalled.state, budget.rejected.libp2p]).toEqual(['stalled', 1])
  expect(budget.resizeOrReject(claim, 20 * MIB)).toBe(true)
})

test('the newest waiters are rejected if there are too many', () => {
  const { budget, run, send } = setUp(1)
  const senders = Array.from({ length: 40 }, () => send(MIB))
  run()
  expect(statesOf(...senders.slice(32, 34))).toBe('waiting overloaded')
  for (const sender of senders) sender.release()
  expect([budget.usedBytes, budget.waitingConnections, budget.rejected.redis]).toEqual([0, 0, 7])
})

test('a small stalled sender passes the overdraft on, and is not aborted', () => {
  const { budget, run, send } = setUp()
  for (const size of [8, 4, 2, 1]) send(size * MIB).sent = undefined
  const [blocked, waiter] = [send(MIB), send(MIB)]
  expect([budget.isOverdraft(blocked.claim), waiter.state]).toEqual([true, 'waiting'])
  run(STALL_MS_MAX + 300)
  expect(statesOf(blocked, waiter)).toBe('reading reading')
  blocked.release()
  waiter.release()
  expect(budget.usedBytes).toBe(15 * MIB)
})
