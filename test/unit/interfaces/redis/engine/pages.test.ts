import { expect, test } from 'vitest'
import { seededRandom } from '../../../../../src/base/platform/random.ts'
import { Tree } from '../../../../../src/interfaces/redis/engine/values/tree.ts'
import { MemoryEngine } from '../../../../compatibility/redis/memory-engine.ts'
import { scaled } from '../../../../scale.ts'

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
      else {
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
