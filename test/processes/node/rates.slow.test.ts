import { randomBytes } from 'node:crypto'
import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { cursorOf, HOUR_MS, setHistory } from '../../support/backup/snapshot-fixture.ts'
import { IDENTITY_KEY, ownerRole, userOf } from '../../support/server/users.ts'
import { RawClient } from '../redis/raw-client.ts'
import { securedNode, userToken, visitorToken } from './secured-node.ts'

const { node, change, open, http } = await securedNode()
/** At one request per second, this uses up a minute. */
const LARGE = 'x'.repeat(1_000_000)

const setRate = (name: string, rate: number | undefined) =>
  change({
    type: 'role set',
    role: { ...ownerRole(name), read: [utf8('')], write: [utf8('')], rate }
  })

const waitMsOf = (token: string) =>
  new Promise((done) =>
    node.server.access.login(token, { address: '', via: 'http' }, (result) =>
      done(result.ok && result.caller.waitMs)
    )
  )

test('large requests and replies use up the rate of their visitor alone', async () => {
  await setRate('ada', 1)
  const uses = [
    (token: string) => http(token, 'PUT /v1/kv/ada/eve/k', LARGE),
    (token: string) => http(token, 'GET /v1/kv/ada/eve/k'),
    async (token: string) => {
      await using kv = await open(token)
      await kv.get('ada/eve/k')
    }
  ]
  for (const [i, use] of uses.entries()) {
    const token = await visitorToken({ subject: `v${i}` })
    await use(token)
    expect(await waitMsOf(token)).toBeGreaterThan(1_000)
    expect(await http(token, 'GET /v1/kv/ada/eve/none')).toMatch(/^429.*rate of 1 /)
  }
  expect(await http(userToken('ada'), 'GET /v1/kv/ada/none')).toMatch(/^404/)
  expect(node.server.access.throttled).toEqual({ 'ada/*': 3 })
})

test('a throttled user waits, but releases its locks', async () => {
  await using kv = await open(userToken('bob'))
  const lock = await kv.lock('bob/lock')
  await setRate('bob', 1)
  await kv.put('bob/k', LARGE)
  const waiting = kv.put('bob/k', 1)
  await expect.poll(() => node.server.access.throttled.bob).toBeGreaterThan(0)
  await lock.release()
  expect(await http(userToken('root'), 'GET /v1/locks?prefix=bob/')).not.toContain('bob/lock')
  expect(await http(userToken('bob'), 'GET /v1/kv/bob/k')).toMatch(/^429/)
  await setRate('bob', undefined)
  await waiting
})

test('HTTP requests that read no key count too', async () => {
  await setRate('ada', 1)
  for (const path of ['/v1/whoami', '/v1/locks?prefix=ada/eve/']) {
    const token = await visitorToken({ subject: path })
    const replies = await Promise.all(Array.from({ length: 20 }, () => http(token, `GET ${path}`)))
    expect(new Set(replies.map((reply) => reply.slice(0, 3)))).toEqual(new Set(['200', '429']))
  }
})

test('a Redis connection is paused until the rate allows its next command', async () => {
  await setRate('ada', 1)
  using redis = new RawClient(new URL(String(node.urls.redis)))
  redis.send(`auth ${userToken('ada')}; *3; $3; set; $1; a; $${LARGE.length}; ${LARGE}; set b 1`)
  await redis.expect('+OK +OK')
  expect(node.server.access.throttled.ada).toBeGreaterThan(0)
  await setRate('ada', undefined)
  await redis.expect('+OK')
})

test('reads of the history count by what the node reads, and continue after a wait', async () => {
  await using root = await open(userToken('root'))
  await setHistory(root, HOUR_MS)
  const since = new Date()
  await root.put('ada/eve/{past}/0', 'first')
  for (let i = 0; i < 8; i++)
    await root.put(`bob/{past}/${i}`, randomBytes(200_000).toString('hex'))
  await root.put('ada/eve/{past}/1', 'last')
  const [prefix, until] = ['ada/eve/{past}/', new Date(Date.now() + 50)]
  const query = new URLSearchParams({ prefix, since: since.toJSON(), until: until.toJSON() })
  const reads = [
    (token: string) => http(token, `GET /v1/changes?${query}`),
    async (token: string) => {
      await using kv = await open(token)
      let text = ''
      for await (const { events } of kv.changes({ prefix, from: since, until }))
        text += JSON.stringify(events)
      return text
    }
  ]
  for (const [i, read] of reads.entries()) {
    await setRate('ada', 1)
    const refusals = () => node.server.access.throttled['ada/*'] ?? 0
    const before = refusals()
    const result = read(await visitorToken({ subject: `reader${i}` }))
    await expect.poll(refusals).toBeGreaterThan(before)
    await setRate('ada', undefined)
    expect(await result).toContain(`${prefix}1`)
  }
})

test('an HTTP watch that resumes from the history counts', async () => {
  await using root = await open(userToken('root'))
  await setHistory(root, HOUR_MS)
  const prefix = 'ada/eve/{resumed}/'
  const since = await cursorOf(root)
  await root.put(`${prefix}first`, 1)
  const query = new URLSearchParams({ prefix })
  for await (const { type, cursor } of root.watch({ prefix, since })) {
    query.set('from', cursor)
    if (type === 'put') break
  }
  for (let i = 0; i < 8; i++)
    await root.put(`bob/{resumed}/${i}`, randomBytes(200_000).toString('hex'))
  await root.put(`${prefix}last`, 1)
  const { nodeReplicas, access } = node.server
  for (const { group, position } of nodeReplicas.replicas())
    nodeReplicas.watches.evictUpTo(group, position)
  await setRate('ada', 1)
  const before = access.throttled['ada/*'] ?? 0
  const headers = { authorization: `Bearer ${await visitorToken({ subject: 'resumer' })}` }
  const { status, body } = await fetch(new URL(`/v1/watch?${query}`, node.urls.http), { headers })
  expect(status).toBe(200)
  await expect.poll(() => access.throttled['ada/*'] ?? 0).toBeGreaterThan(before)
  await setRate('ada', undefined)
  let text = ''
  for await (const chunk of body?.pipeThrough(new TextDecoderStream()) ?? []) {
    text += chunk
    if (text.includes(`${prefix}last`)) break
  }
  expect(text).toContain(`${prefix}last`)
})

test('reads of a snapshot count', async () => {
  await change({
    type: 'user add',
    user: { ...userOf('cy'), roles: ['ada'] },
    identityKey: IDENTITY_KEY
  })
  await using kv = await open(userToken('cy'))
  await kv.put('ada/large', LARGE)
  await using snapshot = await kv.namespace('ada/').snapshot()
  await setRate('ada', 1)
  await snapshot.get('large')
  expect(await waitMsOf(userToken('cy'))).toBeGreaterThan(1_000)
})
