import { expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../../src/base/protocol/bytes.ts'
import { failure } from '../../../../src/base/protocol/errors.ts'
import type { SingleWrite } from '../../../../src/client/operations/write-batches.ts'
import { CANCELLED } from '../../../../src/client/routing/calls/call.ts'
import { LingeringWrites } from '../../../../src/interfaces/backend/lingering-writes.ts'
import { Simulator } from '../../../../src/testing/simulation/simulator.ts'

const COMMIT_MS = 3
const BYTES_MAX = 10_000
const ANSWER = { ok: false, failure: failure('not_found', 'any answer will do') } as const

/** A log that commits one entry at a time, with all the writes that have arrived meanwhile. */
class Rig {
  readonly sim = new Simulator('linger')
  readonly entrySizes: number[] = []
  /** For each write that was passed on: its key, and how long it has lingered. */
  readonly sent: { readonly key: string; readonly waitMs: number }[] = []
  readonly cancelled: string[] = []
  readonly #process = this.sim.spawn('node')
  readonly #calledAt = new Map<string, number>()
  readonly #writes: LingeringWrites
  #queued: SingleWrite[] = []
  #isCommitting = false

  constructor() {
    const fits = (count: number, bytes: number) => count <= 128 && bytes <= BYTES_MAX
    const send = (run: readonly SingleWrite[]) => run.map((write) => this.#enqueue(write))
    this.#writes = new LingeringWrites(this.#process, { fits, send })
  }

  put(key: string, { done = (_code: string) => {}, bytes = 1, timeoutMs = 5_000 } = {}) {
    this.#calledAt.set(key, this.sim.now)
    return this.#writes.send({
      operation: { type: 'put', key: utf8(key), value: new Uint8Array(bytes) },
      options: { timeoutMs },
      done: (outcome) => done(outcome.ok ? 'ok' : outcome.failure.code)
    })
  }

  /** Each caller writes again at a random time up to `pauseMsMax` after its answer. */
  loop(callers: number, pauseMsMax: number): void {
    const again = (): void =>
      void this.#process.timers.after((this.sim.random.below(100) / 100) * pauseMsMax, () =>
        this.put(`key${this.#calledAt.size}`, { done: again })
      )
    for (let i = 0; i < callers; i++) again()
  }

  /** Two groups of callers that never write again. The second one is still in flight. */
  burst(): void {
    for (const ms of [100, 1]) {
      for (let i = 0; i < 10; i++) this.put(`burst${this.#calledAt.size}`)
      this.run(ms)
    }
    this.sent.length = 0
  }

  run(ms: number): void {
    this.sim.runUntil(this.sim.now + ms)
  }

  #enqueue(write: SingleWrite) {
    const key = utf8Text(write.operation.key) as string
    this.sent.push({ key, waitMs: this.sim.now - (this.#calledAt.get(key) as number) })
    this.#queued.push(write)
    this.#process.timers.soon(() => this.#commit())
    return () => void this.cancelled.push(key)
  }

  #commit(): void {
    const entry = this.#queued
    if (this.#isCommitting || entry.length === 0) return
    this.#isCommitting = true
    this.#queued = []
    this.entrySizes.push(entry.length)
    this.#process.timers.after(COMMIT_MS, () => {
      this.#isCommitting = false
      for (const { done } of entry) done(ANSWER)
      this.#commit()
    })
  }
}

const mean = (values: readonly number[]) => values.reduce((a, b) => a + b) / values.length

test('callers that write again at once come to share one entry', () => {
  const rig = new Rig()
  rig.loop(48, 2)
  rig.run(100)
  for (let i = 0; i < 4; i++) rig.put(`together${i}`)
  rig.run(1_000)
  // Without the wait, two groups of 24 would take turns.
  expect(mean(rig.entrySizes.slice(-100))).toBeGreaterThan(36)
})

test.each([1, 3])('%i callers never wait', (callers) => {
  const rig = new Rig()
  rig.loop(callers, 0)
  rig.run(1_000)
  expect(rig.sent.length).toBeGreaterThan(100)
  expect(rig.sent.filter(({ waitMs }) => waitMs > 0)).toEqual([])
})

test('callers that do not return are awaited once, and briefly', () => {
  const rig = new Rig()
  rig.burst()
  rig.put('first')
  rig.run(100)
  expect(rig.sent[0]?.waitMs).toBeGreaterThan(0)
  expect(rig.sent[0]?.waitMs).toBeLessThan(2 * COMMIT_MS + 2)
  rig.burst()
  rig.put('second')
  expect(rig.sent).toEqual([{ key: 'second', waitMs: 0 }])
})

test('a write long after the last answer does not wait', () => {
  const rig = new Rig()
  rig.burst()
  rig.run(100)
  rig.put('late')
  expect(rig.sent).toEqual([{ key: 'late', waitMs: 0 }])
})

test.each([{ bytes: BYTES_MAX }, { timeoutMs: 100 }])(
  'a write with %o ends the wait, and keeps its place',
  (options) => {
    const rig = new Rig()
    rig.burst()
    rig.put('small')
    expect(rig.sent).toEqual([])
    rig.put('urgent', options)
    expect(rig.sent.map(({ key }) => key)).toEqual(['small', 'urgent'])
  }
)

test('a waiting write that is cancelled is never sent, and a sent one is cancelled in its batch', () => {
  const rig = new Rig()
  const codes: string[] = []
  rig.burst()
  const cancelEarly = rig.put('early', { done: (code) => void codes.push(code) })
  const cancelLate = rig.put('late')
  cancelEarly()
  cancelEarly()
  rig.run(100)
  cancelLate()
  expect(codes).toEqual([CANCELLED.code])
  expect(rig.sent.map(({ key }) => key)).toEqual(['late'])
  expect(rig.cancelled).toEqual(['late'])
})
