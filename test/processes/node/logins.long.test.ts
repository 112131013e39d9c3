import { once } from 'node:events'
import process from 'node:process'
import { describe, expect, test } from 'vitest'
import {
  connectReader,
  hold,
  liveConnection,
  liveKey,
  refreshToken,
  type Subscribable
} from '../../../src/client/index.ts'
import { securedNode, TRANSPORTS, userToken, visitorToken } from './secured-node.ts'

const { open, seedsFor } = await securedNode()
const UNAUTHENTICATED = { code: 'unauthenticated' }
const FORBIDDEN = { status: 'failed', error: expect.objectContaining({ code: 'forbidden' }) }

/** Subscribes until the client is closed, and returns a function that reads the last state. */
function follow<State>(source: Subscribable<State>): () => State | undefined {
  const states: State[] = []
  source.subscribe((state) => states.push(state))
  return () => states.at(-1)
}

describe.each(TRANSPORTS)('over %s', (via) => {
  test('a refresh grants and withdraws permissions at once', async () => {
    await using backend = await open(userToken('ada'))
    await backend.batch(['ada/old', 'ada/new'].map((put) => ({ put, value: put })))
    let read = ['ada/old']
    await using kv = await open(() => visitorToken({ read }), via)
    const [old, added] = [follow(liveKey(kv, 'ada/old')), follow(liveKey(kv, 'ada/new'))]
    await expect
      .poll(() => [old(), added()])
      .toEqual([{ status: 'live', data: 'ada/old' }, FORBIDDEN])
    read = ['ada/new']
    await refreshToken(kv)
    expect(await kv.get('ada/new')).toBe('ada/new')
    await expect
      .poll(() => [old(), added()])
      .toEqual([FORBIDDEN, { status: 'live', data: 'ada/new' }])
  })

  test('a logout ends watches and hides data, and a login resumes subscriptions', async () => {
    const key = `ada/eve/${via}`
    let token: string | null = await visitorToken()
    await using kv = await open(() => token, via)
    await kv.put(key, 1)
    const [connection, value] = [follow(liveConnection(kv)), follow(liveKey(kv, key))]
    const watched = (async () => {
      for await (const _ of kv.watch({ key }));
    })().catch((error) => error)
    await expect.poll(value).toEqual({ status: 'live', data: 1 })
    token = null
    await refreshToken(kv)
    expect(connection()?.status).toBe('unauthenticated')
    expect(value()).toEqual({ status: 'failed', error: expect.objectContaining(UNAUTHENTICATED) })
    expect(await watched).toMatchObject(UNAUTHENTICATED)
    await expect(kv.put(key, 2)).rejects.toMatchObject(UNAUTHENTICATED)
    await expect(open(() => token, via)).rejects.toThrow('nobody is logged in')
    token = await visitorToken()
    await refreshToken(kv)
    expect(connection()?.status).toBe('connected')
    await expect.poll(value).toEqual({ status: 'live', data: 1 })
  })

  test('a refresh reports a refused token, and the next one recovers', async () => {
    let issuer = 'ada'
    await using kv = await open(() => visitorToken({}, issuer), via)
    const connection = follow(liveConnection(kv))
    issuer = 'bob'
    await expect(refreshToken(kv)).rejects.toMatchObject(UNAUTHENTICATED)
    await expect.poll(connection).toMatchObject({ status: 'unauthenticated' })
    issuer = 'ada'
    await refreshToken(kv)
    expect(await kv.has('ada/eve/none')).toBe(false)
  })
})

test('a token that was requested before a logout does not undo it', async () => {
  const late = Promise.withResolvers<string>()
  const results = [visitorToken(), late.promise, null]
  await using kv = await open(() => results.shift() ?? null)
  const earlier = refreshToken(kv)
  await expect.poll(() => results).toHaveLength(1)
  await Promise.all([earlier, refreshToken(kv)])
  late.resolve(await visitorToken())
  await new Promise(setImmediate)
  await expect(kv.get('ada/eve/k')).rejects.toMatchObject(UNAUTHENTICATED)
})

test('a token function that fails until after the expiry is reported', async () => {
  let ttl = 3_000
  await using kv = await open(() =>
    ttl === 0 ? Promise.reject(new Error('status 401')) : visitorToken({ ttl })
  )
  const value = follow(liveKey(kv, 'ada/eve/none'))
  await expect.poll(value).toEqual({ status: 'live' })
  const warning = once(process, 'warning')
  ttl = 0
  await expect(refreshToken(kv)).rejects.toThrow('the token function failed: status 401')
  await expect.poll(value).toMatchObject({ status: 'stale', error: UNAUTHENTICATED })
  expect(liveConnection(kv).current.error?.message).toContain('status 401')
  expect(await warning).toMatchObject([{ code: 'KEYMESH_NO_TOKEN' }])
  ttl = 60_000
  await refreshToken(kv)
  await expect.poll(value).toEqual({ status: 'live' })
})

test('a fixed token cannot be refreshed, and its expiry shows', async () => {
  await using kv = await open(await visitorToken({ ttl: 2_000 }))
  await expect(refreshToken(kv)).rejects.toThrow('"token" is a function')
  await expect.poll(follow(liveConnection(kv))).toMatchObject({ status: 'unauthenticated' })
})

test('a reader gets and watches keys, and is refused where a full client is needed', async () => {
  await using backend = await open(userToken('ada'))
  await using root = await connectReader({
    seeds: seedsFor('WebSocket'),
    token: () => userToken('ada')
  })
  const kv = root.namespace('ada/')
  const watch = kv.watch({ key: 'read' })
  await watch.next()
  await refreshToken(kv)
  const { revision } = await backend.put('ada/read', 1)
  expect((await watch.next()).value).toMatchObject({ key: 'read', value: 1 })
  expect([await kv.get('read'), await kv.getEntry('read')]).toMatchObject([1, { revision }])
  await expect(async () => hold(kv as never, 'lock', {} as never, () => {})).rejects.toThrow(
    'connectReader()'
  )
  await root.close()
  expect((await watch.next()).done).toBe(true)
  await expect(kv.get('read')).rejects.toMatchObject({ code: 'closed' })
})
