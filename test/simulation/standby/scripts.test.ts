import { expect, test } from 'vitest'
import { SCRIPT_PREFIX } from '../../../src/interfaces/redis/evaluation/catalog-cache.ts'
import { promote } from '../../../src/layers/sealed-cluster/promote.ts'
import { startPair } from './fixture.ts'

const read = (name: string): string => `return redis.call("get", KEYS[1]) -- ${name}`

test('a standby runs scripts that only read, and stores none', async () => {
  const { east, west, world, target, copy, run, redis } = await startPair('scripts', {
    nodes: 3,
    partitions: 4
  })
  const keys = [...'abcdef'].map((tag) => `{${tag}}`)
  redis(east).pipeline(keys.map((key) => `set ${key} 1`))
  await copy()
  const standby = redis(west)
  const sha = String(standby.run(['script', 'load', read('loaded')]))
  for (const call of [
    ['eval', read('a')],
    ['eval_ro', read('b')],
    ['evalsha', sha]
  ])
    for (const key of keys) expect(standby.run([...call, '1', key])).toBe('1')
  const write = ['eval', 'return redis.call("incr", KEYS[1])', '1', '{a}']
  expect(JSON.stringify(standby.run(write))).toContain('READONLY')
  await copy()
  await run(promote(target))
  await world.run(500)
  expect(standby.run(write)).toBe(2)
  standby.start((done) => standby.service.clearCatalog(SCRIPT_PREFIX, done)).wait()
  expect(JSON.stringify(standby.run(['evalsha', sha, '1', '{a}']))).toContain('NOSCRIPT')
})
