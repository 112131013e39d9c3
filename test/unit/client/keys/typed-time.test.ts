import { expect, test } from 'vitest'
import { parseTypedTime } from '../../../../src/client/keys/typed-time.ts'

test.each([
  [0, ['now', '0s']],
  [10, ['10m', '-10m', ' 10 min ago\n', '10 Minutes', 'now-10m', '"600 secs ago"', '10mins']],
  [60, ['an hour ago', '1hr']],
  [90, ['1h30m', '1.5h', '1 hour and 30 minutes ago', '1 hour, 30 min']],
  [10_080, ['7 days ago', 'a week ago', '1w']]
])('%d minutes ago', (minutes, texts) => {
  for (const text of texts)
    expect(parseTypedTime(text), text).toEqual({ type: 'ago', ms: minutes * 60_000 })
})

test.each([
  '2027-01-04T13:05:00Z',
  '2027-01-04 13:05z',
  '2027-01-04 13:05:00 UTC',
  '2027-01-04 14:05:00.000999+01',
  '2027-01-04T14:05:00,000+01:00',
  '2027-01-04T14:05:00 01:00',
  '2027-01-04 9:35 -0330',
  '2027-01-04 14:05:00 +0100 CET',
  '2027/01/05 00:05 UTC+11',
  '20270104T130500.000Z',
  'Mon, 04 Jan 2027 13:05:00 GMT',
  'Mon Jan  4 01:05:00 PM UTC 2027',
  'Mon Jan 4 14:05:00 2027 +0100',
  'Mon Jan 04 2027 14:05:00 GMT+0100 (Central European Standard Time)',
  '@1799067900',
  '1799067900000'
])('the time %s', (text) => {
  expect(parseTypedTime(text)).toEqual({ type: 'exact', at: new Date('2027-01-04T13:05:00Z') })
})

test('a cursor', () => {
  expect(parseTypedTime('"m1-0123abcd-hq3"\n')).toEqual({ type: 'exact', at: 'm1-0123abcd-hq3' })
})

test.each([
  ['ambiguous', ['10', '2027-01-04', '13:05', 'yesterday', '20270104130500', '1M', 'now-2M']],
  ['end it with Z', ['2027-01-04 13:05 10', '2027-01-04 13:05 -10 min', '2027-01-04 13:05 +1 day']],
  ['not a valid date', ['2027-01-04 13:05 am UTC', '2027-01-04 99:05 pm UTC']],
  ['end it with Z', ['2027-01-04T13:05', '2027-01-04 13:05 CST', 'Mon Jan 4 13:05:00 2027']],
  ['not a valid date', ['2027-02-30T12:00Z', '2027-01-04T25:00Z', '4 Foo 2027 13:05 GMT']],
  ['in the future', ['+10m', 'in 10 minutes']],
  ['not a time', ['', 'ago', '1 month ago', '1h30', '1,5h', 'm1-0123abcd-']],
  ['too long', ['1'.repeat(1_000)]]
])('refused: %s', (reason, texts) => {
  const problem = expect.stringContaining(reason)
  for (const text of texts) expect(parseTypedTime(text), text).toEqual({ type: 'invalid', problem })
})
