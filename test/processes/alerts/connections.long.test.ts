import { execFileSync } from 'node:child_process'
import { connect, type Socket } from 'node:net'
import { join } from 'node:path'
import { connect as connectClient } from 'keymesh'
import { expect, onTestFinished, test } from 'vitest'
import { metric, NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import { ONE_NODE, scrape, Timeline } from './scraping.ts'

// Goal: a program that leaks connections is reported before the node refuses one. Scaled: the node
// may open 4,096 files instead of 65,536, so it takes about 430 connections instead of 10,000. A
// scrape follows every four connections, which makes a leak of 16 a minute.

const FILES_MAX = 4_096
const CONNECTIONS_PER_SCRAPE = 4

/** What each protocol's client sends, and how the answer begins if it is served. */
const GREETINGS = {
  redis: { request: 'PING\r\n', served: '+PONG' },
  http: {
    request: 'GET /v1/watch?prefix=key HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n',
    served: 'HTTP/1.1 200'
  }
} as const

type Protocol = keyof typeof GREETINGS

/** Opens a connection for the rest of the test. Returns whether the node serves it. */
async function leak({ port, hostname }: URL, protocol: Protocol): Promise<boolean> {
  const socket: Socket = connect(Number(port), hostname)
  onTestFinished(() => void socket.destroy())
  const { request, served } = GREETINGS[protocol]
  socket.write(request)
  return await new Promise((resolve) => {
    socket.once('data', (reply) => resolve(String(reply).startsWith(served)))
    for (const event of ['error', 'close']) socket.on(event, () => resolve(false))
  })
}

async function launch(sandbox: NodeSandbox, filesMax: number) {
  const flags = ['--listen', '--http', '--redis', '--monitor']
  const addresses = flags.flatMap((flag) => [flag, '127.0.0.1:0'])
  const args = ['--data', join(sandbox.directory, 'data'), ...ONE_NODE, ...addresses]
  const node = sandbox.run('node', args, { launcher: ['prlimit', `--nofile=${filesMax}`] })
  await node.ready(READY_MS_MAX)
  const urls = JSON.parse(/^.*"msg":"listening".*$/m.exec(node.log)?.[0] ?? '')
  return { node, urls, monitor: new URL(urls.monitor).origin }
}

async function start(sandbox: NodeSandbox, protocol: Protocol) {
  const { node, urls, monitor } = await launch(sandbox, FILES_MAX)
  const leakSome = async (): Promise<boolean> => {
    const all = Array.from({ length: CONNECTIONS_PER_SCRAPE }, () => new URL(urls[protocol]))
    return (await Promise.all(all.map((url) => leak(url, protocol)))).every(Boolean)
  }
  expect(await leakSome()).toBe(true)
  return { node, leakSome, monitor }
}

test.each<Protocol>(['redis', 'http'])('leaked %s connections are reported', async (protocol) => {
  await using sandbox = new NodeSandbox()
  const { leakSome, monitor } = await start(sandbox, protocol)
  const timeline = new Timeline(await scrape(monitor))
  const incident = timeline.healthyFor(2)
  while (await leakSome()) timeline.add(await scrape(monitor))
  incident.expectBefore('KeyMeshFileDescriptors', timeline.nowMs, 3)
})

// Scaled further: the node takes about 100 clients instead of 1,200, and the leak is 4 a minute.
test('clients that a program never closes are reported', async () => {
  await using sandbox = new NodeSandbox()
  const { urls, monitor } = await launch(sandbox, 512)
  await using clients = new AsyncDisposableStack()
  const leakClient = async (): Promise<void> =>
    void clients.use(await connectClient({ seeds: urls.p2p, timeout: 3_000 }))
  await leakClient()
  const timeline = new Timeline(await scrape(monitor))
  const incident = timeline.healthyFor(2)
  const leakAll = async (): Promise<void> => {
    for (let i = 0; i < 200; i++) {
      await leakClient()
      timeline.add(await scrape(monitor))
    }
  }
  await expect(leakAll()).rejects.toThrow('it has too many clients')
  incident.expectBefore('KeyMeshFileDescriptors', timeline.nowMs, 3)
})

// The listeners leave enough descriptors, unless something else takes them, such as the program
// that embeds a node. A limit that is lowered after the start has the same effect.
test('descriptors that run out before the limit of a listener are reported', async () => {
  await using sandbox = new NodeSandbox()
  const { node, leakSome, monitor } = await start(sandbox, 'redis')
  const filesMax = 400
  execFileSync('prlimit', [`--pid=${node.pid}`, `--nofile=${filesMax}`])
  const timeline = new Timeline(await scrape(monitor))
  const incident = timeline.healthyFor(2)
  // It stops short of the limit, at which the node's storage may fail.
  while ((await metric(monitor, 'process_open_fds')) < filesMax - 2 * CONNECTIONS_PER_SCRAPE) {
    expect(await leakSome()).toBe(true)
    timeline.add(await scrape(monitor))
  }
  incident.expectBefore('KeyMeshFileDescriptors', timeline.nowMs, 2)
})
