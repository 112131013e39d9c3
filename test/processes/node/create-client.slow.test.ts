import { expect, test } from 'vitest'
import {
  createClient,
  createReader,
  liveConnection,
  refreshToken
} from '../../../src/client/index.ts'
import { queue, schedule } from '../../../src/layers/queue/index.ts'
import { securedNode, TRANSPORTS, userToken, visitorToken } from './secured-node.ts'

const { node, change, seedsFor } = await securedNode()
const timeout = 60_000
const REFUSED = { code: 'unauthenticated' }

test.each(TRANSPORTS)(
  'a client is idle until it is used, and can log in later: %s',
  async (via) => {
    let [token, reads] = [null as string | null, 0]
    const read = () => {
      reads++
      return token
    }
    const before = process.getActiveResourcesInfo()
    await using kv = createClient({ seeds: seedsFor(via), token: read, timeout })
    expect([reads, process.getActiveResourcesInfo()]).toEqual([0, before])
    await expect(kv.count({ prefix: 'ada/eve/' })).rejects.toMatchObject(REFUSED)
    token = await visitorToken()
    await refreshToken(kv)
    await kv.put('ada/eve/k', via)
    await using reader = createReader({ seeds: seedsFor(via), token, timeout })
    expect(await reader.get('ada/eve/k')).toBe(via)
  }
)

test.each(TRANSPORTS)('a client closes unused, and while it connects: %s', async (via) => {
  const options = { seeds: seedsFor(via), token: userToken('ada'), timeout }
  await createClient(options).close()
  const kv = createClient(options)
  const next = kv.watch({ prefix: 'ada/' }).next()
  await kv.close()
  expect(await next).toMatchObject({ done: true })
})

test.each(TRANSPORTS)('calls report a wrong token: %s', async (via) => {
  await using kv = createClient({ seeds: seedsFor(via), token: userToken('nobody'), timeout })
  await expect(kv.count()).rejects.toMatchObject(REFUSED)
  expect(liveConnection(kv).current.status).toBe('unauthenticated')
})

test('a client without a token works once the cluster needs none', async () => {
  const seeds = node.server.membership.map?.nodes.flatMap(({ addresses }) => addresses) ?? []
  await using kv = createClient({ seeds, timeout })
  await expect(kv.count()).rejects.toMatchObject(REFUSED)
  expect(liveConnection(kv).current.status).toBe('unauthenticated')
  await change({ type: 'auth disable' })
  await expect.poll(() => kv.count({ prefix: 'none/' })).toBe(0)
})

test('a schedule can be the first use of a client', async () => {
  await using kv = createClient({ seeds: seedsFor('WebSocket'), token: userToken('root'), timeout })
  const controller = new AbortController()
  const errors: unknown[] = []
  const options = { name: 'tick', cron: '* * * * * *', signal: controller.signal }
  const onError = (error: unknown) => errors.push(error)
  await schedule(queue(kv, 'ticks'), { ...options, onError }, (time) => {
    controller.abort()
    return time
  })
  expect(errors).toEqual([])
})

test.each([{ wait: false }, { seeds: [] }, { token: 1 }, { timeout: -1 }, { codec: 1 }])(
  'an invalid option throws at once: %o',
  (options) => {
    const create = () => createClient({ seeds: seedsFor('WebSocket'), ...(options as object) })
    expect(create).toThrow(expect.objectContaining({ code: 'invalid_argument' }))
  }
)
