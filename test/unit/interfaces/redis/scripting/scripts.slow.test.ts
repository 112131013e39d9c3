import { expect, test } from 'vitest'
import { measureThread } from '../../../../../src/base/platform/process-usage.ts'
import { measureNothing } from '../../../../../src/base/platform/resource-usage.ts'
import { OK } from '../../../../../src/client/redis/reply.ts'
import { Budget } from '../../../../../src/interfaces/redis/lua/execution.ts'
import { scaled } from '../../../../scale.ts'
import { scriptRunner } from '../../../../support/redis/script-runner.ts'
import { ERRORS, RESULTS, RUNAWAYS } from './examples.ts'

const run = scriptRunner()

test.each(RESULTS)('%s', (script, reply) => {
  expect(run('eval', script, '0')).toEqual(reply)
})

test.each(ERRORS)('%s fails', (script, error) => {
  expect(() => run('eval', script, '0')).toThrow(error)
})

test('numbers reach commands with all their digits', () => {
  const reply = run(
    'eval',
    "return redis.call('rpush', KEYS[1], 2^60, 0.1, ARGV[1])",
    '1',
    'k',
    'a'
  )
  expect(reply).toEqual(['rpush', 'k', '1152921504606846976', '0.1', 'a'])
})

test('a script does not see the settings of an earlier one', () => {
  const script = 'return cjson.encode(1.25)'
  expect(run('eval', `cjson.encode_number_precision(1) ${script}`, '0')).toBe('1')
  expect(run('eval', script, '0')).toBe('1.25')
})

test.each(RUNAWAYS)('%s is stopped', (script) => {
  // This clock advances only when it is read, so a loop that never reads it would not end.
  let ms = 0
  const limited = scriptRunner(
    () => (ms += scaled(50, 10)),
    () => ({ ...measureNothing(), cpuMs: ms })
  )
  expect(() => limited('eval', script, '0')).toThrow('it was stopped')
})

test('the time limit is checked after every command', () => {
  let ms = 0
  const limited = scriptRunner(
    () => ms,
    () => ({ ...measureNothing(), cpuMs: ms }),
    () => (ms += 110)
  )
  expect(() => limited('eval', "while true do redis.call('get', 'k') end", '0')).toThrow('stopped')
  // CPU time counts from the first check.
  expect(ms).toBe(110 + 330)
})

test('the limit counts CPU time, and grows with the scripts of a transaction', () => {
  let cpuMs = 0
  const caller = { scriptMsMax: 300, elapsedMs: () => 1 + 10 * cpuMs, checkPace: () => {} }
  const budget = new Budget(caller, () => ({ ...measureNothing(), cpuMs }))
  for (; cpuMs <= 300; cpuMs++) budget.check()
  for (; cpuMs <= 900; cpuMs++) budget.addScript().check()
  expect(() => budget.check()).toThrow('ran for more than 300 ms')
})

test('a script is stopped when the heap grows too much', () => {
  let ms = 0
  const limited = scriptRunner(
    () => ms++,
    () => ({ ...measureThread(), cpuMs: 0 })
  )
  const script = "local t = {} for i = 1, 150 do t[i] = ('a'):rep(2^23) t[i]:byte(1) end"
  expect(() => limited('eval', script, '0')).toThrow(/used more than \d+ MiB of memory/)
})

test('a pause of the process does not stop a script', () => {
  let ms = 0
  const paused = scriptRunner(
    () => ms,
    () => {
      ms += 1_000
      return measureNothing()
    }
  )
  const sha = paused('script', 'load', 'for i = 1, 1e5 do end return 1') as string
  ms = 1
  expect(paused('evalsha', sha, '0')).toBe(1)
  expect(ms).toBeGreaterThan(2_000)
})

test('function libraries are loaded, called, dumped and restored, and keep no state', () => {
  const source = `#!lua name=counters
    local count = 0
    redis.register_function('Next', function(keys, args) count = count + args[1] return count end)`
  expect(run('function', 'load', source)).toBe('counters')
  expect(() => run('function', 'load', source)).toThrow("Library 'counters' already exists")
  expect(() => run('function', 'load', source.replace('counters', 'b'))).toThrow(
    'Next already exists'
  )
  expect(() => run('fcall_ro', 'next', '0', '2')).toThrow('write flag')
  expect(run('fcall', 'next', '0', '2')).toBe(2)
  const dump = run('function', 'dump') as string
  expect(run('function', 'delete', 'counters')).toEqual(OK)
  expect(() => run('fcall', 'next', '0')).toThrow('Function not found')
  expect(run('function', 'restore', dump)).toEqual(OK)
  expect(run('fcall', 'next', '0', '2')).toBe(2)
})

test('a script may read a stream, but not with BLOCK', () => {
  const call = (command: string) =>
    scriptRunner()('eval', 'return redis.call(unpack(ARGV))', '0', ...command.split(' '))
  expect(() => call('xread COUNT 1 BLOCK 0 STREAMS s $')).toThrow('not allowed with BLOCK')
  expect(call('xreadgroup GROUP block block STREAMS block >')).toContain('STREAMS')
})
