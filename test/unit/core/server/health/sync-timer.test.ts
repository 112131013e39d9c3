import { expect, test } from 'vitest'
import type { AppendFile, Disk } from '../../../../../src/base/platform/disk.ts'
import { overrideDisk } from '../../../../../src/base/platform/disk.ts'
import { memoryDisk } from '../../../../../src/cli/warm-up/memory-storage.ts'
import { SyncTimer } from '../../../../../src/core/server/health/sync-timer.ts'

interface Loop {
  /** Each turn polls for ended syncs once, and ticks if 100 ms have passed. */
  readonly turnMs: number
  readonly isBusy: boolean
  readonly syncMs: (now: number, number: number) => number
}

/** Syncs without a pause for 20 s. */
function measure({ turnMs, isBusy, syncMs }: Loop): SyncTimer {
  let [now, tickAt, count] = [0, 0, 0]
  let pending = { endsAt: 0, done: () => {} }
  const sync: AppendFile['sync'] = (done) => {
    pending = { endsAt: now + syncMs(now, count++), done: () => done(undefined) }
  }
  const disk: Disk = overrideDisk(memoryDisk(), { open: () => ({ append() {}, close() {}, sync }) })
  const clock = { monotonic: () => now, wall: () => 0 }
  const timer = new SyncTimer({ clock, disk, busyMs: () => (isBusy ? now : 0) })
  const file = timer.disk.open('log')
  const next = (): void => file.sync(next)
  for (next(); now < 20_000; now += turnMs) {
    if (now >= tickAt) {
      tickAt = now + 100
      timer.tick(now)
    }
    if (now >= pending.endsAt) pending.done()
  }
  return timer
}

test.each([
  ['an idle thread measures exactly', 1, 40, { leastMs: 40, mostMs: 40 }],
  ['long turns do not count against a good disk', 300, 1, { leastMs: 0, mostMs: 300 }],
  ['a saturated thread still notices a slow disk', 10, 400, { leastMs: 300, mostMs: 400 }]
])('%s', (_, turnMs, ms, bounds) => {
  expect(measure({ turnMs, isBusy: turnMs > 1, syncMs: () => ms }).latest).toEqual(bounds)
})

test('frequent slow syncs count, and a few slow seconds raise only the upper bound', () => {
  const latest = (syncMs: Loop['syncMs']) => measure({ turnMs: 1, isBusy: false, syncMs }).latest
  expect(latest((_, number) => (number % 4 === 0 ? 400 : 1))?.leastMs).toBeGreaterThan(90)
  expect(latest((now) => (now > 14_000 ? 400 : 1))).toEqual({ leastMs: 1, mostMs: 400 })
})

test('old samples expire', () => {
  const timer = measure({ turnMs: 10, isBusy: false, syncMs: () => 400 })
  timer.tick(200_000)
  expect(timer.latest).toBeUndefined()
})

test('one slow second raises the upper bound only if no later sync corrects it', () => {
  const afterSlowSecond = (laterMs: number): number | undefined => {
    const syncMs = (now: number): number => (now < 16_000 ? 1 : now < 16_500 ? 400 : laterMs)
    return measure({ turnMs: 1, isBusy: false, syncMs }).latest?.mostMs
  }
  expect(afterSlowSecond(1)).toBe(1)
  expect(afterSlowSecond(Number.POSITIVE_INFINITY)).toBeGreaterThan(200)
})
