import { expect, test } from 'vitest'
import type { Cancel } from '../../../../../src/base/platform/clock.ts'
import { type Failure, failure } from '../../../../../src/base/protocol/errors.ts'
import type { Call } from '../../../../../src/client/routing/calls/call.ts'
import { KEY_COST } from '../../../../../src/client/routing/calls/cost.ts'
import {
  type CallLimits,
  WaitingCall
} from '../../../../../src/client/routing/window/waiting-call.ts'
import { Window } from '../../../../../src/client/routing/window/window.ts'
import { Simulator } from '../../../../../src/testing/simulation/simulator.ts'

const DEFAULT = { timeoutMs: 5_000, queues: true }
const within = (timeoutMs: number): CallLimits => ({
  timeoutMs,
  hasFixedDeadline: true,
  queues: true
})
const MIB = 1024 * 1024

type Outcome = { readonly ok: true } | { readonly ok: false; readonly failure: Failure }

interface Work {
  readonly limits?: CallLimits
  readonly cost?: number
  /** The time that it takes by itself, after its reply. */
  readonly ownMs?: number
  /** How many it makes, one after the other. */
  readonly requests?: number
  readonly isLost?: boolean
  readonly done?: (code: string) => void
}

/** A window before a node that serves one request at a time. Large requests have their own queue. */
class Model {
  readonly sim = new Simulator('window')
  readonly process = this.sim.spawn('client')
  readonly window = new Window(this.process)
  readonly codes: Record<string, number> = {}
  running = 0
  runningMax = 0
  readonly #busyUntil = new Map<number, number>()
  readonly #perSecond: number
  readonly #roundTripMs: number

  constructor(perSecond: number, roundTripMs = 1) {
    this.#perSecond = perSecond
    this.#roundTripMs = roundTripMs
  }

  call(work: Work = {}): Cancel {
    const { limits = DEFAULT, cost = KEY_COST, done } = work
    const start = (timeoutMs: number, end: (outcome: Outcome) => void): Cancel => {
      this.runningMax = Math.max(this.runningMax, ++this.running)
      this.#serve(work, timeoutMs, (outcome) => {
        this.running--
        end(outcome)
      })
      return () => {}
    }
    return this.window.run(limits, cost, start, (outcome) => {
      const code = outcome.ok ? 'ok' : outcome.failure.code
      this.codes[code] = (this.codes[code] ?? 0) + 1
      done?.(code)
    })
  }

  burst(count: number, work: Work = {}): void {
    for (let i = 0; i < count; i++) this.call(work)
  }

  loop(callers: number, work: Work = {}): void {
    const again: Work = { ...work, done: () => void this.call(again) }
    this.burst(callers, again)
  }

  offer(perSecond: number, ms: number, work: Work = {}): void {
    for (let passed = 0; passed < ms; passed += 10) {
      this.burst(perSecond / 100, work)
      this.run(10)
    }
  }

  run(ms: number): void {
    this.sim.runUntil(this.sim.now + ms)
  }

  /** Delays the requests that arrive from now on. */
  stall(ms: number): void {
    this.#busyUntil.set(KEY_COST, (this.#busyUntil.get(KEY_COST) ?? 0) + ms)
  }

  /** Returns how a further call ends, and when. */
  probe(work: Work = {}): { code: string; ms: number } {
    const startedAt = this.sim.now
    let code = ''
    this.call({ ...work, done: (it) => (code = it) })
    while (code === '') this.run(1)
    return { code, ms: this.sim.now - startedAt }
  }

  #serve(work: Work, timeoutMs: number, end: (outcome: Outcome) => void): void {
    const { cost = KEY_COST, ownMs = 0, requests = 1, isLost } = work
    const { clock, timers } = this.process
    const now = clock.monotonic()
    const serviceMs = isLost ? 0 : ((cost / KEY_COST) * 1_000) / this.#perSecond
    const servedAt = Math.max(now, this.#busyUntil.get(cost) ?? 0) + serviceMs
    this.#busyUntil.set(cost, servedAt)
    const replyMs = servedAt - now + this.#roundTripMs
    if (isLost || replyMs > timeoutMs) {
      timers.after(timeoutMs, () => end({ ok: false, failure: failure('unknown_outcome', '') }))
      return
    }
    const call = { operation: { kind: 'mutate' }, cost, options: { timeoutMs }, startedAt: now }
    timers.after(replyMs, () => {
      this.window.onReply(call as Call, 'node', clock.monotonic())
      if (requests > 1) this.#serve({ ...work, requests: requests - 1 }, timeoutMs - replyMs, end)
      else if (ownMs === 0) end({ ok: true })
      else timers.after(ownMs, () => end({ ok: true }))
    })
  }
}

test('a burst that outlasts the default timeout succeeds at the rate of the node', () => {
  const model = new Model(2_000)
  model.burst(30_000)
  model.run(15_200)
  expect(model.codes).toEqual({ ok: 30_000 })
})

test.each([2, 10])('%i times the load gets the peak rate, and no unknown outcome', (times) => {
  const model = new Model(2_000)
  model.offer(times * 2_000, 4_000, { limits: within(1_000) })
  expect(model.codes.ok).toBeGreaterThan(0.95 * 8_000)
  model.run(1_000)
  expect(Object.keys(model.codes).sort()).toEqual(['ok', 'overloaded'])
  expect(model.running).toBe(0)
})

test('a pool of connections that waits for most of its timeout outlasts a stall of the node', () => {
  const model = new Model(2_000)
  let isOver = false
  const limits = { ...within(1_000), isRemote: true }
  const work: Work = { limits, done: () => void (isOver || model.call(work)) }
  model.burst(1_300, work)
  model.run(5_000)
  model.stall(450)
  model.run(3_000)
  isOver = true
  model.run(2_000)
  expect(Object.keys(model.codes).sort()).toEqual(['ok', 'overloaded'])
  expect(model.codes.ok).toBeGreaterThan(0.9 * 16_000)
})

test('a lasting overload refuses calls early, except those that are more patient or remote', () => {
  const model = new Model(2_000)
  const waits: Record<string, number[]> = { short: [], remote: [], long: [] }
  const call = (name: string, limits: CallLimits): void => {
    const calledAt = model.sim.now
    const done = (code: string) => code === 'ok' || waits[name]?.push(model.sim.now - calledAt)
    model.call({ limits, done })
  }
  model.offer(10_000, 2_000, { limits: within(1_000) })
  for (let i = 0; i < 50; i++) {
    call('short', within(1_000))
    call('remote', { ...within(1_000), isRemote: true })
    call('long', within(60_000))
    model.offer(10_000, 20, { limits: within(1_000) })
  }
  model.run(5_000)
  expect(Math.max(...(waits.short ?? []))).toBeLessThanOrEqual(50)
  expect(waits.short).not.toEqual([])
  expect([waits.remote?.filter((ms) => ms < 950), waits.long]).toEqual([[], []])
  const refused = model.codes.overloaded
  model.burst(1_500, { limits: within(1_000) })
  model.run(1_000)
  expect(model.codes.overloaded).toBe(refused)
})

test('a commit needs time for two replies, but only while calls wait', () => {
  const model = new Model(2_000)
  model.offer(10_000, 2_000, { limits: within(2_000) })
  expect(model.window.commitMsMin).toBeGreaterThan(200)
  model.run(3_000)
  expect(model.window.commitMsMin).toBe(0)
})

test('a window that is too large for the timeouts has shrunk before an overload begins', () => {
  const model = new Model(600)
  const limits = within(1_000)
  let isCalm = true
  const calm: Work = { limits, done: () => isCalm && model.call(calm) }
  model.burst(170, calm)
  model.run(3_000)
  isCalm = false
  model.offer(3_000, 5_000, { limits })
  expect(Object.keys(model.codes).sort()).toEqual(['ok', 'overloaded'])
  expect(model.codes.ok).toBeGreaterThan(0.95 * 600 * 8)
})

test('a long overload does not make its own queue the measure of a prompt reply', () => {
  const model = new Model(1_000)
  model.offer(1_000, 40_000, { limits: within(2_000), requests: 2 })
  const { ok = 0, unknown_outcome: unknown = 0 } = model.codes
  model.offer(1_000, 20_000, { limits: within(2_000), requests: 2 })
  expect((model.codes.ok ?? 0) - ok).toBeGreaterThan(0.95 * 10_000)
  expect(model.codes.unknown_outcome ?? 0).toBe(unknown)
  expect(model.runningMax).toBeLessThan(1_100)
})

test('a timeout that the caller gives ends a waiting call in time', () => {
  const model = new Model(2_000)
  model.burst(10_000)
  const { code, ms } = model.probe({ limits: within(300) })
  expect(code).toBe('overloaded')
  expect(ms).toBeLessThanOrEqual(300)
})

test('the newest call goes first in a long queue, and the oldest does not starve', () => {
  const model = new Model(2_000)
  let burstEnded = 0
  model.burst(14_000, { done: () => burstEnded++ })
  model.run(4_200)
  expect(model.probe().ms).toBeLessThan(600)
  model.offer(3_000, 12_000)
  expect(burstEnded).toBe(14_000)
})

test.each([
  ['a slow node', 1_000, 1],
  ['a long link', 50_000, 600]
])('512 callers never wait for the window with %s', (_, perSecond, roundTripMs) => {
  const model = new Model(perSecond, roundTripMs)
  model.loop(512)
  for (let i = 0; i < 120; i++) {
    model.run(100)
    expect(model.running).toBe(512)
  }
})

test('no caller of a large closed loop fails', () => {
  const model = new Model(4_000)
  model.loop(5_000, { limits: within(5_000) })
  model.run(8_000)
  expect(Object.keys(model.codes)).toEqual(['ok'])
})

test('the window grows on a long link', () => {
  const model = new Model(50_000, 600)
  model.burst(30_000)
  model.run(8_000)
  expect(model.codes).toEqual({ ok: 30_000 })
})

test('operations that take long by themselves leave their room to others', () => {
  const model = new Model(10_000)
  model.offer(3_000, 5_000, { ownMs: 3_000 })
  expect(model.running).toBeGreaterThan(8_500)
})

test('calls that hang on a lost partition do not stop the others', () => {
  const model = new Model(10_000)
  model.burst(5_000, { isLost: true })
  expect(model.probe({ limits: within(1_000) })).toMatchObject({ code: 'ok' })
  for (let i = 0; i < 100; i++) {
    model.burst(60, { isLost: true })
    model.offer(4_000, 10)
    model.run(10)
  }
  expect(model.codes.ok).toBeGreaterThan(0.9 * 4_000)
})

test('the default timeout runs while the cluster answers nothing', () => {
  const model = new Model(10_000)
  model.burst(20_000, { isLost: true })
  model.run(5_300)
  expect((model.codes.unavailable ?? 0) + (model.codes.unknown_outcome ?? 0)).toBe(20_000)
  expect(model.runningMax).toBeLessThan(5_000)
})

test('a blocked event loop is no silence of the cluster', () => {
  const model = new Model(10_000)
  model.burst(1_024, { limits: within(60_000) })
  model.burst(2_000)
  model.process.pause(10_000)
  model.run(11_000)
  expect(model.codes).toEqual({ ok: 3_024 })
})

test('few large calls run at a time, small ones pass them, and their memory is bounded', () => {
  const model = new Model(20_000)
  model.burst(2_000, { cost: MIB })
  expect(model.codes).toEqual({ overloaded: 2_000 - 16 - 1_024 })
  expect(model.probe().ms).toBeLessThan(5)
  model.run(30_000)
  expect(model.codes.ok).toBe(1 + 16 + 1_024)
  expect(model.runningMax).toBeLessThan(40)
})

test('a call that does not queue fails at once if the window is full', () => {
  const model = new Model(10_000)
  model.burst(1_025, { limits: { timeoutMs: 5_000 } })
  expect(model.codes).toEqual({ overloaded: 1 })
})

test('no call starts before the retry of one that a node keeps refusing', () => {
  const model = new Model(10_000)
  const startedAt = model.process.clock.monotonic()
  const refused = { cost: KEY_COST, options: DEFAULT, startedAt } as Call
  model.window.onRefusal(refused, true)
  expect(model.probe().ms).toBeLessThan(5)
  model.run(1_500)
  model.window.onRefusal(refused, true)
  expect(model.probe().ms).toBeGreaterThan(490)
  expect(model.probe().ms).toBeLessThan(5)
})

test('a cancelled call is never started', () => {
  const model = new Model(10_000)
  model.burst(1_024)
  model.call()()
  model.run(1_000)
  expect(model.codes).toEqual({ ok: 1_024, unavailable: 1 })
})

test('the default timeout of a held call runs only while its key is silent', () => {
  const model = new Model(10_000)
  const codes: string[] = []
  const starter = {
    silentSince: Number.POSITIVE_INFINITY,
    start: () => codes.push('started'),
    fail: ({ code }: Failure) => codes.push(code)
  }
  model.window.hold(new WaitingCall(DEFAULT, KEY_COST, starter))
  model.offer(100, 8_000)
  starter.silentSince = model.window.sweptMs
  model.offer(100, 4_900)
  expect(codes).toEqual([])
  model.offer(100, 200)
  expect(codes).toEqual(['unavailable'])
})

test.each([
  [true, { ok: 2_000 }],
  [false, { ok: 1_024, closed: 976 }]
])('close starts the queued calls if there is time: %s', (hasTime, codes) => {
  const model = new Model(10_000)
  model.burst(2_000)
  model.window.close(failure('closed', ''), hasTime ? 5_000 : 1_000)
  model.run(1_000)
  expect(model.codes).toEqual(codes)
})
