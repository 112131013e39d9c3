import { expect, test } from 'vitest'
import { CronTimes } from '../../../../src/layers/queue/cron-times.ts'

const STEP_MS = 15 * 60_000
const DAY_MS = 86_400_000

/** Each expression with the times of day that it names, and whether those are fixed. */
const EXPRESSIONS = [
  ['0 0 * * *', /00:00/, true],
  ['45 1 * * *', /01:45/, true],
  ['15 2,14 * * *', /(02|14):15/, true],
  ['0,30 1-3 * * *', /0[1-3]:[03]0/, true],
  ['30 23 * * *', /23:30/, true],
  ['0 0,23 * * *', /(00|23):00/, true],
  ['0 * * * *', /:00/, false],
  ['*/15 2 * * *', /02:/, false]
] as const

/** The wall clock at each quarter of an hour around `date`, written as if it were UTC. */
function readClock(timeZone: string, date: string): (readonly [time: number, wall: number])[] {
  const format = new Intl.DateTimeFormat('sv', { timeZone, dateStyle: 'short', timeStyle: 'short' })
  return Array.from({ length: (3 * DAY_MS) / STEP_MS }, (_, i) => {
    const time = Date.parse(date) - DAY_MS + i * STEP_MS
    return [time, Date.parse(`${format.format(time).replace(' ', 'T')}Z`)]
  })
}

/** Watches the clock as a cron daemon does. A fixed time is due when the clock first reaches it. */
function expectedTimes(clock: ReturnType<typeof readClock>, pattern: RegExp, isFixed: boolean) {
  const matches = (wall: number) => pattern.test(new Date(wall).toISOString().slice(11, 16))
  let unseen = clock[0]?.[1] ?? 0
  return clock.flatMap(([time, wall]) => {
    const reached: number[] = []
    for (; unseen <= wall; unseen += STEP_MS) reached.push(unseen)
    return (isFixed ? reached : [wall]).some(matches) ? [time] : []
  })
}

test.each([
  ['Europe/Berlin', '2024-03-31', '2024-10-27'],
  ['America/New_York', '2024-03-10', '2024-11-03'],
  ['America/Santiago', '2024-09-08', '2024-04-07'],
  ['America/Nuuk', '2024-03-31', '2024-10-27'],
  ['Australia/Lord_Howe', '2024-10-06', '2024-04-07'],
  ['Pacific/Chatham', '2024-09-29', '2024-04-07'],
  ['Antarctica/Troll', '2024-03-31', '2024-10-27']
])('the times in %s follow its clock, from any start', (timeZone, ...changes) => {
  for (const date of changes) {
    const clock = readClock(timeZone, date)
    const offsets = clock.map(([time, wall]) => wall - time)
    const change = offsets.findIndex((offset) => offset !== offsets[0])
    expect(change).toBeGreaterThan(16)
    const starts = clock.slice(change - 12, change + 12).map(([time]) => time)
    for (const [expression, pattern, isFixed] of EXPRESSIONS) {
      const times = new CronTimes(expression, timeZone)
      const expected = expectedTimes(clock, pattern, isFixed)
      expect(
        starts.map((start) => times.after(start)),
        `${expression} on ${date}`
      ).toEqual(starts.map((start) => expected.find((time) => time > start)))
    }
  }
})

test('the last of many times is found', () => {
  const end = Date.parse('2024-05-05T10:00:07Z')
  const seconds = new CronTimes('* * * * * *', 'UTC')
  expect([-1, 0, 999].map((ms) => seconds.lastUntil(0, end + ms))).toEqual([end - 1_000, end, end])
  expect(new CronTimes('@monthly', 'UTC').lastUntil(0, end)).toBe(Date.parse('2024-05-01'))
})

test('a skipped time is found from a repeated hour, months before', () => {
  const times = new CronTimes('30 23 26,29 3,10 +SAT', 'America/Nuuk')
  expect(times.after(Date.parse('2024-10-27T01:10Z'))).toBe(Date.parse('2025-03-30T01:00Z'))
})

test('the expressions of other schedulers mean the same, or are refused', () => {
  for (const noon of ['0 0 12 * * ?', '0 12 ? * THU', ' 0  12 * * *\n'])
    expect(new CronTimes(noon, 'UTC').after(0)).toBe(DAY_MS / 2)
  for (const withYear of ['0 12 * * ? *', '0 12 ? * 2 *'])
    expect(() => new CronTimes(withYear, 'UTC')).toThrow('no year')
  for (const other of ['', '@every 5m', '0 12 * *', '0 0 12 * * ? *'])
    expect(() => new CronTimes(other, 'UTC')).toThrow('five or six fields')
})

test.each([
  ['0 2 * * *', '05-05T03:00', '05-05T02:00'],
  ['0 4 * * *', '05-05T03:00', '05-05T04:00'],
  ['0 3 * * *', '05-05T03:00', '05-05T03:00'],
  ['0 8 * * *', '05-05T23:00', '05-05T08:00'],
  ['30 23 * * *', '05-05T00:30', '05-04T23:30'],
  ['5 * * * *', '05-05T03:55', '05-05T03:05'],
  ['0 3 * * THU', '05-05T03:00', '05-02T03:00'],
  ['0 3 * * MON', '05-05T03:00', '05-06T03:00'],
  ['0 3 1 * *', '05-10T03:00', '05-01T03:00']
])('"%s" moves the run of %s to %s', (expression, old, moved) => {
  const inTokyo = (time: string) => Date.parse(`2024-${time}+09:00`)
  expect(new CronTimes(expression, 'Asia/Tokyo').replacementOf(inTokyo(old))).toBe(inTokyo(moved))
})

test('an abbreviation has its usual meaning, or is refused', () => {
  for (const zone of ['BST', 'bst', 'ACT', 'ECT', 'AST', 'SST', 'NST', 'ART', 'CEST', 'Berlin'])
    expect(() => CronTimes.of('@daily', zone)).toThrow('timeZone must be')
  for (const zone of ['UTC', 'utc', 'GMT', 'CET', 'EST', 'GB', 'Japan', 'EST5EDT', '+02:00'])
    expect(CronTimes.of('@daily', zone).after(0)).toBeLessThanOrEqual(DAY_MS)
  const offsets = { PST: -8, CST: -6, CAT: 2, EAT: 3, IST: 5.5, jst: 9, AET: 10 }
  for (const [zone, hours] of Object.entries(offsets))
    expect(CronTimes.of('0 12 * * *', zone).after(0), zone).toBe((12 - hours) * 3_600_000)
})
