import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { ownerRole } from '../../support/server/users.ts'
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
