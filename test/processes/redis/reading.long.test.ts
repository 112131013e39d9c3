import { afterAll, beforeAll, expect, test } from 'vitest'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { connect } from '../../../src/client/connect.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { numbered, type SampleNode, startSampleNode, writeSamples } from './sample-node.ts'

const sandbox = new NodeSandbox()
const LONG_LIST = numbered(10_001)
let node: SampleNode
let kv: KeyMesh

beforeAll(async () => {
  node = await startSampleNode(sandbox, 'node')
  await writeSamples(node.redis)
  await node.redis.rpush('long', ...LONG_LIST)
  kv = await connect({ seeds: [node.seed], timeout: 60_000 })
})

afterAll(async () => {
  node.redis.disconnect()
  await kv.close()
  await sandbox[Symbol.asyncDispose]()
})

const http = (path: string, query = ''): Promise<Response> =>
  fetch(`${node.http}/v1/redis/${path}?timeout=60000${query}`)

async function pagesOf(key: string): Promise<unknown[]> {
  const values: unknown[] = []
  for await (const { value } of kv.redis(0).pages(key)) values.push(value)
  return values
}

test.each([
  ['string', '"Grüße"', '"Grüße"'],
  ['integer', '9223372036854775807', '9223372036854775807'],
  ['hash', { a: '1', ['__proto__']: '2' }, '{"a":"1","__proto__":"2"}'],
  ['list', ['a', Uint8Array.of(0xff)], '["a",{"base64":"/w=="}]'],
  ['{set}', ['a'], '["a"]'],
  [
    'zset',
    [
      { member: 'a', score: -Infinity },
      { member: 'b', score: 0.5 }
    ],
    '[{"member":"a","score":"-inf"},{"member":"b","score":0.5}]'
  ],
  ['stream', [{ id: '1-1', fields: { a: 'b' } }], '[{"id":"1-1","fields":{"a":"b"}}]']
])('the client and HTTP read the key %s', async (key, value, body) => {
  expect(await kv.redis(0).get(key)).toEqual(value)
  expect(await (await http(`0/${key}`)).text()).toBe(body)
})

test('the type and the TTL come with the value, and a namespace prefixes the key', async () => {
  const entry = await kv.namespace('str').redis().getEntry('ing')
  expect(entry).toMatchObject({ type: 'string', expiresIn: expect.any(Number) })
  const response = await http('0/binary')
  expect(response.headers.get('keymesh-redis-type')).toBe('string')
  expect(new Uint8Array(await response.arrayBuffer())).toEqual(Uint8Array.of(0xff))
})

test('absent keys and invalid databases are reported', async () => {
  expect([await kv.redis(1).get('string'), await pagesOf('absent')]).toEqual([undefined, []])
  expect(() => kv.redis(16)).toThrow('from 0 to 15')
  const responses = await Promise.all(['1/string', '16/a', 'a', '0/'].map((path) => http(path)))
  expect(responses.map(({ status }) => status)).toEqual([404, 400, 400, 400])
})

test('a long collection is refused with the name of the call that pages', async () => {
  await expect(kv.redis(0).get('long')).rejects.toThrow('pages(key)')
  expect((await pagesOf('long')).flat()).toEqual(LONG_LIST)
  expect(await (await http('0/long')).text()).toContain('?cursor=0')
  expect(await (await http('0/long', '&cursor=0')).json()).toMatchObject({ cursor: '1000' })
  const lastPage = await http('0/long', '&cursor=10000')
  expect(await lastPage.json()).toEqual({ type: 'list', value: ['10000'] })
})

test('pages cover every type, and shrink if the elements are large', async () => {
  const members = numbered(1100)
  await node.redis.sadd(
    's',
    members.map((member) => `m${member}`)
  )
  await node.redis.zadd('z', ...members.flatMap((member) => [member, member]))
  await Promise.all(members.map((member) => node.redis.xadd('x', '*', 'n', member)))
  for (const key of ['s', 'z', 'x']) {
    const pages = await pagesOf(key)
    expect([pages.length, pages.flat()]).toEqual([2, await kv.redis(0).get(key)])
  }
  for (const digit of numbered(3)) {
    await node.redis.rpush('heavy list', digit.repeat(3_000_000))
    await node.redis.append('heavy string', digit.repeat(3_000_000))
  }
  for (const key of ['heavy list', 'heavy string']) {
    await expect(kv.redis(0).get(key)).rejects.toMatchObject({ code: 'too_large' })
    expect((await pagesOf(key)).flat().join('').length).toBe(9_000_000)
  }
})

test('keymesh redis get prints strings as they are and collections as JSON', async () => {
  const get = (...args: string[]) => node.keymesh('redis', 'get', ...args)
  expect(await get('string')).toMatchObject({ code: 0, stdout: '"Grüße"' })
  expect((await get('{set}', '--json')).stdout).toBe('{"key":"{set}","type":"set","value":["a"]}\n')
  expect(await get('string', '--database', '1')).toMatchObject({ code: 1 })
  expect(await get('long')).toMatchObject({ code: 2, stderr: expect.stringContaining('--pages') })
  const lines = (await get('long', '--pages')).stdout.trim().split('\n')
  expect(lines.flatMap((line) => JSON.parse(line))).toEqual(LONG_LIST)
})
