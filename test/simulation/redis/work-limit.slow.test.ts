import { expect, test } from 'vitest'
import { longTest } from '../../long-test.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import { Connection, numbered } from './connection.ts'

test('a command that would read gigabytes is refused and changes nothing', () => {
  const cluster = startCluster('redis work limit', 1, 0, { partitions: 1 })
  const connection = new Connection(cluster, cluster.nodes[0])
  connection.run('setrange sparse 16000000 x')
  connection.run('set target kept')
  const reply = connection.run(`bitop or target${' sparse'.repeat(1000)}`)
  expect(JSON.stringify(reply)).toContain(
    'at once; the maximum is the work of reading 536870912 bytes'
  )
  expect(connection.run('get target')).toBe('kept')
})

longTest('a transaction that lists the keys thousands of times is refused', () => {
  const cluster = startCluster('redis listing limit', 1, 0, { partitions: 1 })
  const connection = new Connection(cluster, cluster.nodes[0])
  connection.run(['mset', ...numbered('k', 2_000).flatMap((key) => [key, ''])])
  expect(connection.exec('dbsize', 'dbsize')).toEqual([2_000, 2_000])
  const reply = connection.exec(...Array<string>(3_000).fill('keys *'))
  expect(JSON.stringify(reply).slice(0, 200)).toContain('too much data at once')
})

longTest('a transaction samples a large database, and is refused if it must list it', () => {
  const cluster = startCluster('redis large listing', 1, 0, { partitions: 1, replicas: 1 })
  const redis = new Connection(cluster)
  for (const prefix of numbered('k', 51))
    redis.run(['mset', ...numbered(`${prefix}:`, 5_000).flatMap((key) => [key, ''])])
  const picked = redis.exec(...Array<string>(20).fill('randomkey')) as string[]
  expect(new Set(picked).size).toBeGreaterThan(10)
  expect(redis.run(['exists', ...picked])).toBe(20)
  for (const command of ['flushdb', 'keys k*'])
    expect(redis.exec('set new 1', command)).toContain('a maximum of 250000 keys')
  expect(redis.exec('dbsize', 'keys k50:4999')).toEqual([255_000, ['k50:4999']])
  const [, typed] = redis.run('scan 0 count 9000 type string') as [string, string[]]
  expect(typed).toHaveLength(1_024)
  // This reply is large enough to arrive in its encoded form.
  const [head, ...lines] = String(redis.run('keys k1*')).split('\r\n')
  expect([head, lines.length, new Set(lines).size]).toEqual(['*55000', 110_001, 55_006])
})

test('SCAN in a script returns pages, also in a loop and after its own writes', () => {
  const cluster = startCluster('scan in scripts', 1, 0, { partitions: 2 })
  const redis = new Connection(cluster)
  const keys = numbered('k', 250)
  redis.run(['mset', ...keys.flatMap((key) => [key, '']), 'other', ''])
  const script = `local cursor, all = ARGV[1], {}
    for i = 1, ARGV[2] do
      local page = redis.call('scan', cursor, 'match', 'k*', 'count', 20)
      assert(#page[2] <= 20)
      for _, key in ipairs(page[2]) do all[#all + 1] = key end
      cursor = page[1]
      if cursor == '0' then break end
    end
    return {cursor, all}`
  for (const pages of [1, 3, 100]) {
    const found = new Set<string>()
    let cursor = '0'
    do {
      const reply = redis.run(['eval', script, '0', cursor, `${pages}`]) as [string, string[]]
      expect(reply).toHaveLength(2)
      cursor = reply[0]
      for (const key of reply[1]) found.add(key)
    } while (cursor !== '0')
    expect([...found].sort()).toEqual(keys.toSorted())
  }
  expect(redis.exec('set new 1', 'scan 0 match ne*')).toEqual(['OK', ['0', ['new']]])
  expect(redis.exec('del other', 'scan 0 match ot*')).toEqual([1, ['0', []]])
})

longTest('a few keys with tags do not make a large command fail', () => {
  const cluster = startCluster('tags in a large command', 1, 0, { partitions: 4 })
  const redis = new Connection(cluster)
  const keys = [...numbered('k', 3_000), '{a}', '{b}', '{c}', '{d}']
  expect(redis.run(['mset', ...keys.flatMap((key) => [key, ''])])).toBe('OK')
  expect(redis.run(['del', ...keys])).toBe(keys.length)
  const twoLarge = ['{a}', '{b}', '{c}', '{d}'].flatMap((tag) => numbered(tag, 1_100))
  expect(redis.run(['del', ...twoLarge, ...keys])).toBe(0)
  expect(redis.run(['mset', ...twoLarge.flatMap((key) => [key, ''])])).toContain('in a second one')
})

longTest('only their size limits the keys that a write changes', () => {
  const cluster = startCluster('changed rows', 1, 0, { partitions: 4, replicas: 1 })
  const redis = new Connection(cluster)
  const keys = numbered('k', 45_000)
  expect(redis.run(['mset', ...keys.flatMap((key) => [key, ''])])).toBe('OK')
  expect(redis.run(['del', ...keys])).toBe(45_000)
})

longTest('only their size limits the changes to pages', () => {
  const cluster = startCluster('changed pages', 1, 0, { partitions: 1, replicas: 1 })
  const redis = new Connection(cluster)
  // Two of these elements do not fit into a page.
  const elements = Array<string>(3_000).fill('x'.repeat(2_100))
  for (let i = 0; i < 7; i++) redis.run(['rpush', 'list', ...elements])
  const script = `local element = 'y' .. string.rep('x', 2099)
    for i = 0, 20999 do redis.call('lset', 'list', i, element) end`
  expect(redis.run(['eval', script, '0'])).toBe(null)
  expect(redis.run('lindex list -1')).toMatch(/^yx/)
})

test('a value that is too large to write is refused before it is built', () => {
  const cluster = startCluster('large copies', 1, 0, { partitions: 4, replicas: 1 })
  const redis = new Connection(cluster)
  for (let i = 0; i < 9; i++) redis.run(['rpush', 'list', `${i}`.padEnd(1_000_000)])
  const refusal = /have at least \d+ bytes; the maximum is 8388608/
  expect(redis.run('copy list copy')).toMatch(refusal)
  expect(redis.exec('copy list copy')).toMatch(refusal)
  expect(redis.run('sort list alpha store copy')).toMatch(refusal)
  expect(redis.exec('sort list alpha store copy', 'del copy')).toEqual([9, 1])
  expect(redis.run('keys *')).toEqual(['list'])
})

longTest('a write is refused as soon as its reply or its result is too large', () => {
  const cluster = startCluster('early refusals', 1, 0, { partitions: 1, replicas: 1 })
  const redis = new Connection(cluster)
  for (const name of numbered('', 90)) {
    redis.run(['sadd', 'set', name.padEnd(100_000)])
    redis.run(['geoadd', 'geo', '0', '0', name.padEnd(100_000)])
  }
  for (const command of ['spop set 90', 'georadius geo 0 0 1 km'])
    expect.soft(redis.run(command)).toMatch(/have at least 9000\d{3} bytes/)
  // A sorted set stores each member twice, so the 42nd exceeds the limit.
  for (const command of [
    'zinterstore copy 2 geo set',
    'zunionstore copy 2 geo set',
    'zdiffstore copy 1 geo',
    'georadius geo 0 0 1 km store copy'
  ])
    expect.soft(redis.run(command)).toMatch(/have at least 8400\d{3} bytes/)
  expect(redis.exec('zinterstore copy 2 geo set', 'del copy')).toEqual([90, 1])
  expect(redis.run('georadius geo 0 0 1 km count 41 store copy')).toBe(41)
  redis.run('spop set 80')
  expect(redis.run('scard set')).toBe(10)
})

longTest('a long write whose changes and reply are too large together runs only once', () => {
  const limits = { redisInlineUnitsMax: 0 }
  const cluster = startCluster('one refusal', 1, 0, { partitions: 1, replicas: 1, limits })
  const redis = new Connection(cluster)
  redis.run(['set', 'k', 'x'.repeat(5_000_000)])
  for (const node of cluster.nodes) node.workerDelayMs = 1_000
  const startedAt = cluster.sim.now
  expect(redis.run(['getset', 'k', 'y'.repeat(4_000_000)])).toContain('changes and reply together')
  expect(cluster.sim.now - startedAt).toBeLessThan(2_000)
  expect(redis.run('getset k z')).toHaveLength(5_000_000)
})
