import { expect, test } from 'vitest'
import { seededRandom } from '../../../../../src/base/platform/random.ts'
import type { PagedValue } from '../../../../../src/interfaces/redis/engine/values/paged-value.ts'
import { Tree } from '../../../../../src/interfaces/redis/engine/values/tree.ts'
import { longTest } from '../../../../long-test.ts'
import { scaled } from '../../../../scale.ts'
import { MemoryEngine } from '../../../../support/redis/memory-engine.ts'

const MIB = 1024 * 1024
const numbers = (length: number): string[] => Array.from({ length }, (_, i) => String(i))

test.each(numbers(scaled(1, 5)))(
  'a tree agrees with a sorted array and frees its pages (seed %s)',
  (seed) => {
    type Item = readonly [number, string, string]
    const random = seededRandom(seed)
    const engine = new MemoryEngine()
    const model: Item[] = []
    const open = ({ keyspace } = engine) =>
      new Tree<Item>(keyspace.open('k', 'zset') ?? keyspace.create('k', 'zset'), 0, 2)
    let pagesMax = 0
    for (let step = 0; step < 2000 || model.length > 0; step++) {
      const item: Item = [
        random.below(5),
        random.below(900).toString(3),
        'x'.repeat(random.below(900))
      ]
      const position =
        model.findLastIndex(([a, b]) => (a === item[0] ? b < item[1] : a < item[0])) + 1
      const count = model[position]?.[0] === item[0] && model[position]?.[1] === item[1] ? 1 : 0
      expect(open().lowerBound(item)).toBe(position)
      if (random.below(4) === 0)
        expect(open().delete(item)).toEqual(model.splice(position, count)[0])
      else if (step < 2000) expect(open().put(item)).toEqual(model.splice(position, count, item)[0])
      else if (random.below(40) === 0) {
        const [start, length] = [random.below(model.length), random.below(300)]
        open().discard(start, start + length)
        model.splice(start, length)
        expect(open().slice()).toEqual(model)
      } else {
        const [start, length] = [random.below(model.length), random.below(9)]
        expect(open().remove(start, start + length)).toEqual(model.splice(start, length))
      }
      if (random.below(8) === 0) engine.endBatch()
      if (step % 300 === 0) expect([...open().from(model.length - 1, -1)].reverse()).toEqual(model)
      pagesMax = Math.max(pagesMax, engine.pageCount)
    }
    engine.endBatch()
    expect(pagesMax, 'the tree had three levels').toBeGreaterThan(130)
    expect(engine.pageCount).toBe(0)
  }
)

test('the encoding of a head is stable', () => {
  const engine = new MemoryEngine()
  const stored = (key: string) =>
    Buffer.from(engine.database(0).head(key)?.bytes ?? []).toString('hex')
  engine.call('zadd', 'z', 300, 'a', 0.5, 'b')
  engine.call('xadd', 'x', '1-2', 'a', 'b')
  engine.call('sadd', 's', ...numbers(129))
  expect(stored('z')).toBe('030100000402013fe000000000000004620200ac02046100')
  expect(stored('x')).toBe(
    '05010003020000000000000001000000000000000200010200000000000000000000000000000000' +
      '0203020000000000000001000000000000000204610462'
  )
  expect(stored('s')).toBe('02080001000107052100072b0100d894c31906350100eea8f843')
})

test('a command on a large collection touches few pages', () => {
  const engine = new MemoryEngine()
  const members = numbers(scaled(6000, 50_000))
  engine.run(['rpush', 'list', ...members])
  engine.run(['hset', 'hash', ...members])
  engine.run(['zadd', 'zset', ...members])
  engine.endBatch()
  const commands =
    'lpush list a; rpop list; lindex list 999; hset hash a b; hrandfield hash; zadd zset 9 a; ' +
    'zrank zset 999; zcount zset 5 5000; zpopmin zset; expire zset 9; del hash; ltrim list 1 0'
  for (const command of commands.split('; ')) {
    engine.pagesRead = engine.bytesWritten = 0
    engine.call(...command.split(' '))
    expect(engine.pagesRead, command).toBeLessThanOrEqual(6)
    expect(engine.bytesWritten, command).toBeLessThan(6000)
  }
})

test('pages are merged when most of their elements are gone', () => {
  const engine = new MemoryEngine()
  engine.call('rpush', 'k', ...numbers(3200).map((_, i) => (i % 32 === 0 ? 'kept' : 'x')))
  engine.call('lrem', 'k', 0, 'x')
  expect(engine.call('lrange', 'k', 0, -1)).toEqual(Array(100).fill('kept'))
  expect(engine.pageCount).toBeLessThan(20)
})

test('elements above 1 MiB take several rows, which go with them', () => {
  const engine = new MemoryEngine()
  const large = 'abc'.repeat(MIB / 2)
  engine.call('rpush', 'k', large)
  engine.call('rpush', 'k', large, 'small')
  engine.call('copy', 'k', 'copy')
  for (const key of ['k', 'k', 'copy', 'copy'])
    expect(engine.call('lpop', key) === large).toBe(true)
  expect([engine.call('lindex', 'k', 0), engine.pageCount]).toEqual(['small', 0])
})

test('a string above 1 MiB is edited in place and keeps its expiry time', () => {
  const engine = new MemoryEngine()
  const large = 'abc'.repeat(MIB / 2)
  engine.call('set', 'k', large, 'ex', 9)
  engine.bytesWritten = 0
  engine.call('append', 'k', 'end')
  expect(engine.bytesWritten).toBeLessThan(12_000)
  expect([engine.call('get', 'k') === `${large}end`, engine.call('ttl', 'k')]).toEqual([true, 9])
  engine.call('set', 'k', 'small')
  expect(engine.pageCount).toBe(0)
})

test('a sparse bitmap stores only the chunks that were written', () => {
  const engine = new MemoryEngine()
  engine.call('setbit', 'k', 2 ** 32 - 1, 1)
  expect(engine.bytesWritten).toBeLessThan(9000)
  expect(engine.call('strlen', 'k')).toBe(512 * MIB)
  expect([engine.call('bitcount', 'k'), engine.call('bitpos', 'k', 1)]).toEqual([1, 2 ** 32 - 1])
  expect(engine.call('get', 'k')).toMatchObject({ text: expect.stringContaining('use GETRANGE') })
})

test.each([
  ['sadd', 'srem', 'sscan'],
  ['hset', 'hdel', 'hscan'],
  ['zadd', 'zrem', 'zscan']
])('after %s, deletions by %s make %s miss nothing', (add, remove, scan) => {
  const engine = new MemoryEngine()
  engine.call(add, 'k', ...numbers(600).flatMap((member) => [member, member]))
  let [cursor, calls] = ['0', 0]
  do {
    const [next, members] = engine.call(scan, 'k', cursor) as [string, string[]]
    engine.call(remove, 'k', ...members)
    cursor = next
    calls++
  } while (cursor !== '0')
  expect([engine.call('exists', 'k'), calls]).toEqual([0, 60])
})

test('removing ranges agrees with a model', () => {
  const random = seededRandom('ranges 3')
  const engine = new MemoryEngine()
  const name = (i: number): string => `${i}`.padEnd(300, 'x')
  let model: number[] = []
  for (let round = 0; round < 8; round++) {
    const added = Array.from({ length: 1_500 }, () => random.below(9_000))
    const merged = [...new Set([...model, ...added])].sort((a, b) => a - b)
    const reply = engine.call('zadd', 'z', ...added.flatMap((i) => [i, name(i)]))
    expect(reply).toBe(merged.length - model.length)
    model = merged
    const count = round === 7 ? model.length - 40 : random.below(model.length >> 2)
    const start = random.below(model.length - count)
    const [gone = -1] = model.splice(start, count)
    engine.call('zremrangebyrank', 'z', start, start + count - 1)
    expect(engine.call('zrange', 'z', 0, -1)).toEqual(model.map(name))
    expect(engine.call('zscore', 'z', name(gone))).toBeNull()
    const [, scanned] = engine.call('zscan', 'z', 0, 'count', 1e6) as [string, string[]]
    expect(scanned).toHaveLength(2 * model.length)
  }
  expect(engine.pageCount).toBeLessThan(20)
})

test('removing a range reads few pages, and a small rest is written anew', () => {
  const engine = new MemoryEngine()
  const members = numbers(12_000).map((i) => i.padEnd(200))
  engine.run(['rpush', 'list', ...members])
  engine.run(['zadd', 'zset', ...members.flatMap((member, i) => [`${i}`, member])])
  for (const member of members) engine.run(['xadd', 'stream', '*', 'a', member])
  engine.endBatch()
  for (const command of [
    'ltrim list 0 8999',
    'zremrangebyscore zset 9000 +inf',
    'xtrim stream maxlen 9000'
  ]) {
    engine.pagesRead = engine.bytesWritten = 0
    engine.call(...command.split(' '))
    expect(engine.pagesRead, command).toBeLessThan(120)
    expect(engine.bytesWritten, command).toBeLessThan(20_000)
  }
  for (const command of [
    'ltrim list 0 99',
    'zremrangebyscore zset 100 +inf',
    'xtrim stream maxlen 100'
  ]) {
    engine.pagesWritten = 0
    engine.call(...command.split(' '))
    expect(engine.pagesWritten, command).toBeLessThan(40)
  }
  expect(engine.call('lrange', 'list', 0, -1)).toEqual(members.slice(0, 100))
  expect(engine.pageCount).toBeLessThan(60)
})

test('a sorted set that is trimmed in large steps does not grow', () => {
  const engine = new MemoryEngine()
  const counts = numbers(12).map((_, round) => {
    const scores = Array.from({ length: 1_000 }, (_, i) => 1_000 * round + i)
    engine.call('zadd', 'z', ...scores.flatMap((i) => [i, `${i}`.padEnd(300)]))
    engine.call('zremrangebyrank', 'z', 0, -2_001)
    return engine.pageCount
  })
  expect(counts.at(-1)).toBeLessThan(1.3 * (counts[3] ?? 0))
})

test('consumers get as many entries as fit into the reply to a write', () => {
  const engine = new MemoryEngine()
  for (let i = 1; i <= 10; i++) engine.call('xadd', 's', i, 'a', 'x'.repeat(1_000_000))
  engine.call('xgroup', 'create', 's', 'g', 0)
  const read = (id: string): number => {
    const reply = engine.call('xreadgroup', 'group', 'g', 'c', 'count', 100, 'streams', 's', id)
    return (reply as unknown as { items: [string, unknown[]] }).items[1].length
  }
  expect([read('>'), read('>'), read('0'), read('7')]).toEqual([7, 3, 7, 3])
  const [next, claimed] = engine.call('xautoclaim', 's', 'g', 'd', 0, 0) as [string, unknown[]]
  expect([next, claimed.length]).toEqual(['8-0', 7])
})

test('the pages of a huge range are all freed', () => {
  const engine = new MemoryEngine()
  // Each element fills a page.
  const element = (i: number): string => `${i}`.padEnd(2_100)
  engine.run(['rpush', 'k', ...Array.from({ length: 4_200 }, (_, i) => element(i))])
  engine.endBatch()
  engine.pagesWritten = 0
  engine.call('ltrim', 'k', 3_000, -1)
  expect(engine.pagesWritten).toBeLessThan(2_100)
  engine.call('copy', 'k', 'copy')
  for (let i = 0; i < 10; i++) for (const key of ['k', 'copy']) engine.call('lset', key, 0, 'new')
  expect(engine.pageCount).toBeLessThan(2 * 1_250)
  for (const key of ['k', 'copy']) {
    const [, ...rest] = engine.call('lrange', key, 0, -1) as string[]
    expect(rest.filter((one, i) => one === element(3_001 + i))).toHaveLength(1_199)
  }
})

test('removing many members of a sorted set leaves its index alone', () => {
  const engine = new MemoryEngine()
  const members = numbers(8_000).map((i) => i.padEnd(200))
  engine.run(['zadd', 'z', ...members.flatMap((member, i) => [`${i}`, member])])
  engine.endBatch()
  const removed = members.slice(0, 2_100)
  engine.pagesWritten = 0
  expect(engine.call('zrem', 'z', ...removed, ...removed.slice(0, 9))).toBe(2_100)
  expect(engine.pagesWritten).toBeLessThan(300)
  engine.pagesWritten = 0
  expect(engine.call('zpopmax', 'z', 2_000)).toHaveProperty('items.length', 4_000)
  expect(engine.pagesWritten).toBeLessThan(300)
  expect(engine.call('zrange', 'z', 0, -1)).toEqual(members.slice(2_100, 6_000))
  expect(engine.call('zrem', 'z', ...members)).toBe(3_900)
  expect(engine.pageCount).toBe(0)
})

test('deleting a consumer removes only its pending entries, and reads few of their pages', () => {
  const engine = new MemoryEngine()
  for (let i = 1; i <= 6_010; i++) engine.run(['xadd', 's', `${i}`, 'a', 'b'])
  for (const group of ['f', 'g', 'h']) engine.call('xgroup', 'create', 's', group, 0)
  const read = (group: string, consumer: string, count: number) =>
    engine.call('xreadgroup', 'group', group, consumer, 'count', count, 'streams', 's', '>')
  for (const group of ['f', 'h']) read(group, 'c', 3)
  for (const count of [1, 2, 70, 1, 5_926]) {
    read('g', 'c', count)
    read('g', 'd', 2)
  }
  const pendingIds = (group: string, ...consumer: string[]) =>
    (engine.call('xpending', 's', group, '-', '+', 9_000, ...consumer) as string[][]).map(
      ([id]) => id
    )
  const kept = pendingIds('g', 'd')
  engine.pagesRead = 0
  expect(engine.call('xgroup', 'delconsumer', 's', 'g', 'c')).toBe(6_000)
  expect(engine.pagesRead).toBeLessThan(150)
  expect([pendingIds('g'), pendingIds('g', 'd'), kept.length]).toEqual([kept, kept, 10])
  expect([pendingIds('f').length, pendingIds('h', 'c').length]).toEqual([3, 3])
})

test('removing a range from the middle reads few leaves', () => {
  const engine = new MemoryEngine()
  const list = new Tree<[number]>(engine.keyspace.create('k', 'list'), 0, 0)
  for (let i = 0; i < 30_000; i++) list.insertAt(i, [i])
  engine.endBatch()
  engine.pagesRead = 0
  const reopened = new Tree<[number]>(engine.keyspace.open('k', 'list') as PagedValue, 0, 0)
  reopened.discard(1_100, 29_900)
  expect(engine.pagesRead).toBeLessThan(90)
  expect([reopened.size, reopened.slice(1_099, 1_101)]).toEqual([1_200, [[1_099], [29_900]]])
})

test('large pops return each member of a set once', () => {
  const engine = new MemoryEngine()
  engine.call('sadd', 's', ...numbers(3_000))
  const pop = () => (engine.call('spop', 's', 1_200) as unknown as { items: string[] }).items
  expect([pop(), pop(), pop()].flat().sort()).toEqual(numbers(3_000).sort())
  expect([engine.events.slice(-2), engine.pageCount]).toEqual([['0 spop s', '0 del s'], 0])
})

longTest('a pop from a large sorted set with a mostly stale index reads few pages', () => {
  const engine = new MemoryEngine()
  engine.run(['zadd', 'z', ...numbers(130_000).flatMap((i) => [i, i])])
  engine.call('zpopmin', 'z', 70_000)
  engine.pagesRead = 0
  engine.call('zpopmin', 'z', 200)
  expect(engine.pagesRead).toBeLessThan(30)
})

test.each([1_500, 2_990])('popping %i members costs little more than picking them', (count) => {
  const engine = new MemoryEngine()
  engine.call('sadd', 'set', ...numbers(3_000))
  engine.workUnits = 0
  const popped = engine.call('spop', 'set', count) as { items: readonly string[] }
  expect(engine.workUnits).toBeLessThan(400_000 + 150 * count)
  const left = numbers(3_000).filter((member) => engine.run(['sismember', 'set', member]) === 1)
  expect([...popped.items, ...left].sort()).toEqual(numbers(3_000).sort())
  expect(engine.call('scard', 'set')).toBe(3_000 - count)
})

longTest('a rest of many small items is not read in order to write it anew', () => {
  const engine = new MemoryEngine()
  engine.run(['rpush', 'list', ...numbers(14_000).map((i) => i.padEnd(200)), ...numbers(100_000)])
  engine.endBatch()
  engine.pagesRead = 0
  engine.call('ltrim', 'list', 14_000, -1)
  expect(engine.pagesRead).toBeLessThan(100)
  expect(engine.call('lindex', 'list', 0)).toBe('0')
})
