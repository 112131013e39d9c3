import { expect, test } from 'vitest'
import { successorCounter } from '../../../../../src/base/protocol/backup/successor-counter.ts'
import { NUMBERS_PER_CLUSTER } from '../../../../../src/base/protocol/limits.ts'

const NOW = 1_800_000_000_000
const AHEAD = 100 * NUMBERS_PER_CLUSTER - 1

test.each([7, AHEAD])('a successor starts far above counter %d', (counter) => {
  const known = { counter, time: NOW }
  const first = successorCounter(known, NOW)
  expect(first).toBeGreaterThan(counter + 2 ** 32)
  expect(successorCounter(known, 0)).toBeGreaterThan(counter + NUMBERS_PER_CLUSTER)
  // The first successor may issue a million numbers per second before it is lost too.
  expect(successorCounter(known, NOW + 1_000)).toBeGreaterThan(first + 1e6)
  expect(() => successorCounter(known, 10 * NOW)).toThrow('Check the clock')
})

test('the revisions of a first copy do not put the counter ahead of the date', () => {
  const [known, reserved] = [{ counter: 10 ** 9, time: NOW }, 10 ** 9]
  const first = successorCounter(known, NOW, reserved)
  expect(first).toBeGreaterThan(known.counter)
  expect(first + reserved).toBeLessThan(successorCounter(known, NOW + 1))
})

test.each([
  [7, 2_000],
  [AHEAD, 24 * 3_600_000]
])('a backup with counter %d is restored above promotions %d ms apart', (counter, apartMs) => {
  const backup = { counter, time: NOW }
  let last = backup
  for (let promotions = 0; promotions < 100; promotions++) {
    const issued = successorCounter(last, last.time) + 10 * apartMs
    expect(issued).toBeGreaterThan(last.counter)
    last = { counter: issued, time: last.time + apartMs }
    expect(successorCounter(backup, last.time)).toBeGreaterThan(issued)
  }
})
