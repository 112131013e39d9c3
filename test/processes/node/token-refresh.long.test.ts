import { describe, expect, test } from 'vitest'
import type { Change } from '../../../src/client/api/watch-api.ts'
import { connect } from '../../../src/client/connect.ts'
import { issuerOf, securedNode, TRANSPORTS, userToken, visitorToken } from './secured-node.ts'

const { change, open, http, seedsFor } = await securedNode()
const UNAUTHENTICATED = { code: 'unauthenticated' }

async function nextChange(watch: AsyncIterator<Change<unknown>>): Promise<Change<unknown>> {
  const { value } = await watch.next()
  return value.type === 'progress' ? nextChange(watch) : value
}

describe.each(TRANSPORTS)('over %s', (via) => {
  const prefix = `ada/eve/${via}/`

  test('a fixed token ends a watch when it expires', async () => {
    await using kv = await open(await visitorToken({ ttl: 3_000 }), via)
    await expect(nextChange(kv.watch({ prefix }))).rejects.toMatchObject(UNAUTHENTICATED)
  })

  test('refreshes keep watches, locks and waiters, and apply each write once', async () => {
    let tokens = 0
    await using kv = await open(() => {
      tokens++
      // A lock ends with its token, so the last third of that must suffice to connect again.
      return visitorToken({ ttl: 6_000 })
    }, via)
    const watch = kv.watch({ prefix })
    await watch.next()
    const lock = await kv.lock(`${prefix}lock`)
    const waiter = kv.lock(`${prefix}lock`, { wait: 60_000 })
    for (let count = 1; tokens < 4; count++) {
      await kv.increment(`${prefix}count`)
      expect(await nextChange(watch)).toMatchObject({ value: count })
    }
    await kv.put(`${prefix}fenced`, 1, { fence: lock })
    await lock.release()
    await (await waiter).release()
  })

  test('a lock ends with a fixed token, and its holder gives up first', async () => {
    const token = await visitorToken({ ttl: 3_000 })
    await using kv = await open(token, via)
    await using backend = await open(userToken('ada'))
    const { signal } = await kv.lock(`${prefix}seat`, { ttl: 60_000 })
    const path = `/v1/locks/${prefix}desk`
    const grant = JSON.parse((await http(token, `POST ${path}`, '{"ttl":60000}')).slice(4))
    const renewal = await http(token, `PUT ${path}`, JSON.stringify({ token: grant.token }))
    for (const { ttl } of [grant, JSON.parse(renewal.slice(4))]) expect(ttl).toBeLessThan(4_000)
    await backend.lock(`${prefix}seat`, { wait: 30_000 })
    expect(signal.aborted).toBe(true)
    await backend.lock(`${prefix}desk`, { wait: 30_000 })
  })

  test('a watch outlasts a token function that fails until after the expiry', async () => {
    let isDown = false
    await using kv = await open(
      () => (isDown ? Promise.reject(new Error('offline')) : visitorToken({ ttl: 2_000 })),
      via
    )
    const watch = kv.watch({ prefix })
    await watch.next()
    isDown = true
    const problem = () => kv.get(prefix, { timeout: 500 }).then(String, String)
    await expect.poll(problem, { timeout: 30_000 }).toMatch(/token function failed: offline/)
    await using backend = await open(userToken('ada'))
    await backend.put(`${prefix}missed`, 1)
    isDown = false
    expect(await nextChange(watch)).toMatchObject({ key: `${prefix}missed` })
  })

  test.each(['user', 'visitor'])(
    'a %s follows a replaced token, until none is valid',
    async (who) => {
      let secret = 'ada'
      await using kv = await open(
        () => (who === 'user' ? userToken(secret) : visitorToken({}, secret)),
        via
      )
      await kv.put(prefix, 1)
      secret = 'next'
      await change({ type: 'user token', name: 'ada', token: (await issuerOf(secret)).token })
      // A write on the closing link would have an unknown outcome, whereas a read is repeated.
      await kv.get(prefix)
      await kv.put(prefix, 2)
      await change({ type: 'user remove', name: 'ada' })
      await expect(kv.get(prefix)).rejects.toMatchObject(UNAUTHENTICATED)
    }
  )

  test('a write in flight is not repeated as another visitor', async () => {
    let tokens = 0
    const options = () => ({ subject: `v${tokens++}`, ttl: 2_000 })
    await using kv = await open(() => visitorToken(options()), via)
    const write = async (_: unknown, writer: number): Promise<void> => {
      for (let i = 0; tokens < 4; i++) {
        const result = await kv.increment(`${prefix}${writer}/${i}`).then(
          ({ value }) => value,
          ({ code }) => code
        )
        expect([1, 'unknown_outcome']).toContain(result)
      }
    }
    await Promise.all(Array.from({ length: 4 }, write))
  })

  test('connect reports a token function that fails, hangs or returns no valid token', async () => {
    await expect(open(() => Promise.reject(new Error('logged out')), via)).rejects.toThrow(
      'logged out'
    )
    await expect(open(() => visitorToken({}, 'bob'), via)).rejects.toMatchObject(UNAUTHENTICATED)
    await expect(open(() => undefined as never, via)).rejects.toThrow('must be a string')
    const hangs = { seeds: seedsFor(via), token: () => new Promise<string>(() => {}) }
    await expect(connect({ ...hangs, timeout: 10 })).rejects.toThrow('took over 10 ms')
  })
})

test.each(TRANSPORTS)('an error page in place of a token ends no watch: %s', async (via) => {
  let calls = 0
  await using kv = await open(
    () => (++calls > 1 && calls < 6 ? '<h1>Bad Gateway</h1>' : visitorToken({ ttl: 3_000 })),
    via
  )
  const key = `ada/eve/page/${via}`
  const watch = kv.watch({ prefix: key })
  await watch.next()
  await expect.poll(() => calls, { timeout: 30_000 }).toBeGreaterThan(5)
  await using backend = await open(userToken('ada'))
  await backend.put(key, 1)
  expect(await nextChange(watch)).toMatchObject({ key })
})
