import { readFileSync } from 'node:fs'
import { describe, expect, test } from 'vitest'
import { seededRandom } from '../../../../../src/base/platform/random.ts'
import { type Blocked, isTagged, OK, type Reply } from '../../../../../src/client/redis/reply.ts'
import { commandKeys, isBlocked } from '../../../../../src/interfaces/redis/engine/command.ts'
import {
  DATA_COMMANDS,
  resumeBlocked
} from '../../../../../src/interfaces/redis/engine/command-table.ts'
import { matchesGlob } from '../../../../../src/interfaces/redis/engine/glob.ts'
import { checksum } from '../../../../../src/interfaces/redis/engine/rdb/encoding.ts'
import {
  generateCommands,
  WORKLOADS
} from '../../../../compatibility/redis/comparison/workloads.ts'
import { scaled } from '../../../../scale.ts'
import { MemoryEngine } from '../../../../support/redis/memory-engine.ts'

// Covers what replies.long.test.ts cannot: the clock, chance, waiting and invalid input.

const run = (engine: MemoryEngine, script: string): Reply[] =>
  script.split('; ').map((command) => engine.call(...command.split(' ')))

test('changes keep the expiry time, and replacements drop it', () => {
  const engine = new MemoryEngine()
  run(engine, 'setex a 10 1; psetex b 10000 1; sadd c x; expire c 10; sadd d x; pexpire d 10000')
  engine.nowMs += 1400
  run(engine, 'incr a; set b 2; sadd c y; sunionstore d c')
  expect(run(engine, 'ttl a; ttl b; pttl c; ttl d')).toEqual([9, -1, 8600, -1])
})

test('generated stream ids rise even if the clock goes back', () => {
  const engine = new MemoryEngine()
  const ids = [50, 50, 40, 60].flatMap((nowMs) =>
    run(Object.assign(engine, { nowMs }), 'xadd k * a b')
  )
  expect(ids).toEqual(['50-0', '50-1', '50-2', '60-0'])
})

test('an entry can be claimed once it has been idle for long enough', () => {
  const engine = new MemoryEngine()
  run(engine, 'xadd k 1 a b; xgroup create k g 0; xreadgroup group g x streams k >')
  engine.nowMs += 99
  expect(run(engine, 'xclaim k g y 100 1; xpending k g idle 100 - + 9')).toEqual([[], []])
  engine.nowMs += 1
  expect(run(engine, 'xpending k g idle 100 - + 9; xclaim k g y 100 1 justid')).toEqual([
    [['1-0', 'x', 100, 1]],
    ['1-0']
  ])
})

test('the lag of a group counts its unread entries', () => {
  const engine = new MemoryEngine()
  const lagAfter = (script: string) =>
    (run(engine, `${script}; xinfo groups k`).at(-1) as [Reply & { items: Reply[] }])[0].items.at(
      -1
    )
  for (let id = 1; id <= 6; id++) engine.call('xadd', 'k', id, 'a', 'b')
  const read = 'xreadgroup group g x count 2 streams k >'
  const steps = ['xgroup create k g 0', read, 'xtrim k maxlen 3', 'xdel k 5', read]
  expect(steps.map(lagAfter)).toEqual([6, 4, 3, null, 0])
})

test('MEMORY USAGE is close to the bytes that were stored', () => {
  const engine = new MemoryEngine()
  engine.call('rpush', 'k', ...Array(500).fill('x'.repeat(100)))
  expect(Number(engine.call('memory', 'usage', 'k')) / engine.bytesWritten).toBeCloseTo(1, 1)
})

test('an approximate trim removes small entries in blocks, and large ones exactly', () => {
  const engine = new MemoryEngine()
  for (let i = 0; i < 250; i++) engine.run(['xadd', 'k', '*', 'a', 'b'])
  expect(run(engine, 'xtrim k maxlen 240; xtrim k maxlen ~ 60; xlen k')).toEqual([10, 90, 150])
  engine.call('xadd', 'k', 'maxlen', '~', 20, '*', 'event', 'completed', 'job', 1)
  expect(engine.call('xlen', 'k')).toBe(20)
})

test('samples are distinct and cover all members', () => {
  const engine = new MemoryEngine()
  run(engine, 'sadd k a b c d')
  const pairs = Array.from({ length: 100 }, () => engine.call('srandmember', 'k', 2) as string[])
  const distinct = new Set(pairs.map((pair) => pair.toSorted().join('')))
  expect(distinct).toEqual(new Set(['ab', 'ac', 'ad', 'bc', 'bd', 'cd']))
  expect(engine.call('srandmember', 'k', -9)).toHaveLength(9)
})

test.each([
  ['blpop a k 0', 'set k x', { kind: 'blocked' }],
  ['blpop a k 0', 'rpush k x', ['k', 'x']],
  ['xread block 0 streams s $', 'xadd s 2 c d', { items: ['s', [['2-0', ['c', 'd']]]] }],
  ['xread block 0 streams s $', 'del s', { kind: 'blocked' }],
  ['xreadgroup group g x block 0 streams s >', 'del s', { kind: 'error' }]
])('%s is resumed after %s', (command, change, expected) => {
  const engine = new MemoryEngine()
  run(engine, 'xadd s 1 a b; xgroup create s g $')
  const blocked = engine.run(command.split(' ')) as Blocked
  run(engine, change)
  expect(resumeBlocked(engine.keyspace, blocked)).toMatchObject(expected)
})

test.each([
  'mset a 1 b 2',
  'bitop and a b',
  'blmpop 0 2 a b left',
  'zunionstore a 1 b weights 1',
  'sort a by store limit 0 1 store b',
  'georadius a 0 0 1 m storedist b',
  'xreadgroup group streams streams count 1 streams a b > >'
])('the keys of %s are a and b', (line) => {
  const argv = line.split(' ')
  const command = DATA_COMMANDS.get(argv[0] ?? '')
  expect(command && commandKeys(command, argv)).toEqual(['a', 'b'])
})

test('a pattern with many stars does not take exponential time', () => {
  expect(matchesGlob(`${'a*'.repeat(50)}b`, 'a'.repeat(500))).toBe(false)
})

test.each(WORKLOADS)(
  'a garbled command on %s throws nothing; errors and reads write nothing',
  (workload) => {
    const random = seededRandom(workload)
    const engine = new MemoryEngine()
    const extremes = [
      '',
      '-1',
      '0',
      '-0',
      '9223372036854775807',
      '-9223372036854775808',
      'inf',
      '\r\n'
    ]
    for (const argv of generateCommands(workload, 2, scaled(150, 2000))) {
      const inserted = extremes.slice(random.below(12)).slice(0, 1)
      argv.splice(1 + random.below(argv.length), random.below(3), ...inserted)
      engine.bytesWritten = engine.events.length = 0
      const result = engine.run(argv)
      engine.endBatch()
      const error = !isBlocked(result) && isTagged(result) && result.kind === 'error' && result.text
      if (error) expect(error).not.toMatch(/[\r\n]|damaged/)
      if (error || DATA_COMMANDS.get(argv[0] ?? '')?.flags.includes('readonly')) {
        expect(engine.bytesWritten + engine.events.length, argv.join(' ')).toBe(0)
      }
    }
  }
)

/** `payload` is what DUMP returned in Redis 7.2.11 after `writes`. */
const DUMPS = JSON.parse(
  readFileSync('test/compatibility/redis/comparison/golden/payloads.json', 'utf8')
) as Record<'writes' | 'reads' | 'payload', string>[]

describe.each(DUMPS)('after $writes', ({ writes, reads, payload }) => {
  const fromRedis = Buffer.from(payload, 'hex').toString('latin1')

  test('RESTORE accepts the payloads of Redis and of DUMP', () => {
    const source = new MemoryEngine()
    run(source, writes)
    for (const each of [fromRedis, source.call('dump', 'k') as string]) {
      const target = new MemoryEngine()
      expect(target.call('restore', 'k', 0, each)).toEqual(OK)
      expect(run(target, reads)).toEqual(run(source, reads))
    }
  })

  test('a damaged payload is refused or yields a usable value', () => {
    const random = seededRandom(writes)
    for (let round = 0; round < scaled(30, 500); round++) {
      const bytes = Buffer.from(payload, 'hex').subarray(0, -8)
      bytes[random.below(bytes.length)] = random.below(256)
      const content = bytes.toString('latin1')
      const engine = new MemoryEngine()
      const reply = engine.call('restore', 'k', 0, content + checksum(content))
      expect(typeof engine.call('dump', 'k') === 'string').toBe(reply === OK)
    }
  })
})
