import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { changePolicy } from '../../../src/client/auth/administration.ts'
import { formatToken } from '../../../src/client/auth/token.ts'
import { connect } from '../../../src/client/connect.ts'
import type { NodeOptions } from '../../../src/node/options.ts'
import { startNode } from '../../../src/node/start-node.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { tokenOf, USERS } from '../../support/server/users.ts'
import { RawClient } from '../redis/raw-client.ts'

const clusterKey = 'c1'.repeat(32)
const timeout = 60_000

async function start(options?: Partial<NodeOptions>) {
  const sandbox = new NodeSandbox()
  const ports = { listen: '127.0.0.1:0', http: 0, redis: 0, s3: 0, s3MasterKey: clusterKey }
  const data = join(sandbox.directory, 'node')
  const cluster = { bootstrap: true, partitions: 1, clusterKey }
  const node = await startNode({ data, ...ports, ...cluster, ...options })
  onTestFinished(() => node.stop().then(() => sandbox[Symbol.asyncDispose]()))
  await node.ready
  await using kv = await connect({ seeds: node.p2p, clusterKey, timeout })
  await kv.put('salary', 91_000)
  const get = async (path: string, token?: string): Promise<string> => {
    const headers = token === undefined ? {} : { authorization: `Bearer ${token}` }
    const response = await fetch(new URL(path, node.urls.http), { headers })
    return `${response.status} ${await response.text()}`
  }
  return { ...node, get }
}

test('a node with only a cluster key serves only health checks and users', async () => {
  const { get, urls, server } = await start()
  const expectRefusals = async (): Promise<void> => {
    for (const path of ['/v1/kv/salary', '/v1/kv', '/v1/cluster', '/v1/live', '/metrics'])
      expect(await get(path), path).toMatch(/^401 .*--http-token-file/)
    expect(await get('/v1/kv/salary', clusterKey)).toMatch(/^401/)
    const seeds = `ws://${urls.http?.host}`
    await expect(connect({ seeds, timeout })).rejects.toMatchObject({ code: 'unauthenticated' })
    using redis = new RawClient(urls.redis)
    redis.send('DBSIZE; AUTH guess')
    await redis.expect(/^-NOAUTH .*--http-token-file.* -WRONGPASS /)
    expect((await fetch(urls.s3 as URL)).status).toBe(403)
    for (const path of ['/livez', '/readyz']) expect(await get(path)).toMatch(/^200/)
  }
  await expectRefusals()
  await changePolicy(server, { type: 'user import', policy: USERS }, timeout)
  await expect.poll(() => get('/v1/kv/salary', formatToken(tokenOf('root')))).toBe('200 91000')
  await expectRefusals()
})

test('with the option insecure, the node admits callers without a token', async () => {
  const { get } = await start({ insecure: true })
  expect(await get('/v1/kv/salary')).toBe('200 91000')
})
