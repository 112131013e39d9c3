import { expect, test } from 'vitest'
import { formatLogEntry } from '../../../src/cli/log-format.ts'

const TIME = new Date(2026, 0, 2, 3, 4, 5).getTime()

const format = (event: string, fields: Readonly<Record<string, unknown>>): string =>
  formatLogEntry({ level: 'warn', time: TIME, event, fields }, false)

test('formats the time, level, message and fields as text', () => {
  const fields = { reason: 'the port is in use', leftMs: 119_823, tookMs: 5, logBytes: 7 }
  expect(format('start is delayed', fields)).toBe(
    '03:04:05 WARN  start is delayed: the port is in use, left 120 s, took 5 ms, log 7 bytes\n'
  )
  expect(format('leads', { groups: [1, 2], gone: undefined, name: 'a, b 1', at: null })).toBe(
    '03:04:05 WARN  leads: groups 1 2, name "a, b 1", at null\n'
  )
  expect(formatLogEntry({ level: 'error', time: TIME, event: 'x', fields: {} }, true)).toBe(
    '03:04:05 \u001b[31mERROR\u001b[0m x\n'
  )
})

test('untrusted text cannot forge a line or send terminal control codes', () => {
  const forged = 'x\n03:04:06 INFO  ready\r\u001b[2J\u009b1A\u202eend\u2028'
  const cases = [
    { reason: forged },
    { name: forged },
    { list: [forged] },
    { deep: { name: forged } },
    { [forged]: 1 },
    { stack: `Error: ${forged}\n    at ${forged}` }
  ]
  for (const fields of cases) {
    const [first = '', ...rest] = format(forged, fields).split('\n')
    expect(first).toMatch(/^03:04:05 WARN {2}x/)
    expect(rest.pop()).toBe('')
    // Only frames of a stack follow, each indented.
    for (const line of rest) expect(line).toMatch(/^ {4}/)
    expect([first, ...rest].join('')).not.toMatch(/[\p{Cc}\p{Cf}\u2028\u2029]/u)
  }
})
