import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { createAdapter, createShardedAdapter } from '@socket.io/redis-adapter'
import { createCluster } from 'redis'
import { Server } from 'socket.io'
import { io } from 'socket.io-client'
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest'
import { freePorts } from '../../../cluster/ports.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { HOST, openIoredis, openIoredisCluster, openNodeRedis, urlOf } from './clients.ts'

type Open = (port: number) => Promise<{ ping(): Promise<unknown> }> | { ping(): Promise<unknown> }

const NODES = 4
const sandbox = new NodeSandbox()
let ports: readonly number[]

beforeAll(async () => {
  ports = await freePorts(NODES)
  const portsOf = (i: number) => ({ redis: ports[i] ?? 0 })
  await sandbox.cluster({ nodes: NODES, partitions: 4, portsOf }).start()
})
afterAll(() => sandbox[Symbol.asyncDispose]())

async function openNodeRedisCluster(port: number) {
  const client = createCluster({ rootNodes: [{ url: urlOf(port) }], useReplicas: true })
  onTestFinished(() => client.close())
  return await client.connect()
}

/** Starts an application server with one user, who acknowledges the news that it receives. */
async function startServer(adapter: Parameters<Server['adapter']>[0]) {
  const http = createServer().listen(0, HOST)
  const server = new Server(http, { adapter })
  await once(http, 'listening')
  const { port } = http.address() as AddressInfo
  const user = io(`ws://${HOST}:${port}`, { transports: ['websocket'] })
  onTestFinished(() => {
    user.close()
    http.close()
  })
  user.on('news', (text, acknowledge) => acknowledge(text))
  await new Promise<void>((resolve) => user.once('connect', resolve))
  return server
}

test.each<[string, Open, typeof createAdapter | typeof createShardedAdapter]>([
  ['ioredis', (port) => openIoredis({ port }), createAdapter],
  ['an ioredis Cluster', openIoredisCluster, createAdapter],
  [
    'an ioredis Cluster and shard channels',
    (port) => openIoredisCluster(port, true),
    createShardedAdapter
  ],
  ['node-redis', openNodeRedis, createAdapter],
  ['a node-redis cluster and shard channels', openNodeRedisCluster, createShardedAdapter]
])('socket.io with %s reaches the users of all servers', async (name, open, create) => {
  const channels = { key: name, channelPrefix: name }
  const servers = await Promise.all(
    ports.map(async (port) => {
      const [publisher, subscriber] = await Promise.all([open(port), open(port)])
      await Promise.all([publisher.ping(), subscriber.ping()])
      // A message can arrive before its `PUBLISH` is answered, and closing would reject that.
      onTestFinished(async () => void (await publisher.ping()))
      return await startServer(create(publisher, subscriber, channels))
    })
  )
  for (const server of servers) {
    await expect.poll(() => server.of('/').adapter.serverCount()).toBe(NODES)
    expect(await server.fetchSockets()).toHaveLength(NODES)
    expect(await server.timeout(10_000).emitWithAck('news', name)).toEqual(Array(NODES).fill(name))
  }
})

test('after READONLY, only the master counts subscribers', async () => {
  const clients = ports.map((port) => openIoredis({ port }))
  await openIoredis({ port: ports[0] as number }).subscribe('counted')
  const countsAfter = async (mode: string) => {
    await Promise.all(clients.map((client) => client.call(mode)))
    const replies = await Promise.all(clients.map((client) => client.pubsub('NUMSUB', 'counted')))
    return replies.map(([, count]) => count).sort()
  }
  expect(await countsAfter('readonly')).toEqual([0, 0, 0, 1])
  expect(await countsAfter('readwrite')).toEqual([1, 1, 1, 1])
})
