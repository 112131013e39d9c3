import { expect, test } from 'vitest'
import { ThrottledLog } from '../../../../src/core/server/recording/request-log.ts'
import { HealthCheck } from '../../../../src/node/health-log.ts'
import { ManualClock, RecordingLogger } from '../../../support/server/recording-logger.ts'

const noFields = (): Readonly<Record<string, unknown>> => ({})

test('logs the first failure, a reminder each minute, and the recovery', () => {
  const log = new RecordingLogger()
  const check = new HealthCheck(log, { warning: 'bad', recovery: 'good' })
  for (let second = 0; second <= 200; second++) {
    check.update(second * 1_000, second >= 10 && second < 140, () => ({ second }))
  }
  expect(log.lines).toEqual([
    { level: 'warn', event: 'bad', fields: { second: 10, forMs: 0 } },
    { level: 'warn', event: 'bad', fields: { second: 70, forMs: 60_000 } },
    { level: 'warn', event: 'bad', fields: { second: 130, forMs: 120_000 } },
    { level: 'info', event: 'good', fields: { forMs: 129_000 } }
  ])
})

test('does not log a failure shorter than afterMs', () => {
  const log = new RecordingLogger()
  const check = new HealthCheck(log, { warning: 'bad', recovery: 'good', afterMs: 5_000 })
  for (let second = 0; second < 60; second++) {
    check.update(second * 1_000, second % 10 < 4, noFields)
  }
  expect(log.lines).toEqual([])
})

test('logs a flapping check as one failure', () => {
  const log = new RecordingLogger()
  const check = new HealthCheck(log, { warning: 'bad', recovery: 'good' })
  for (let second = 0; second < 30; second++)
    check.update(second * 1_000, second % 3 === 0, noFields)
  for (let second = 30; second < 40; second++) check.update(second * 1_000, false, noFields)
  expect(log.events).toEqual(['bad', 'good'])
})

test('throttles to a burst of ten, then one line a second, and counts the rest', () => {
  const log = new RecordingLogger()
  const clock = new ManualClock()
  const throttled = new ThrottledLog(log, clock)
  for (; clock.at < 5_000; clock.at += 10) throttled.log('warn', 'slow', () => ({ at: clock.at }))
  expect(log.lines.length).toBeGreaterThanOrEqual(14)
  expect(log.lines.length).toBeLessThanOrEqual(15)
  const suppressed = log.lines.reduce((sum, { fields }) => sum + Number(fields.suppressed ?? 0), 0)
  clock.at += 60_000
  throttled.log('warn', 'slow', noFields)
  const rest = Number(log.lines.at(-1)?.fields.suppressed)
  expect(suppressed + rest + log.lines.length - 1).toBe(500)
})
