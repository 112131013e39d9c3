import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { basename } from 'node:path'
import type { LiveTopics } from '../../../src/base/protocol/inspection/api.ts'
import { sampleCluster } from '../../support/http/sample-cluster.ts'

// A stand-in for a node. It reports states that real nodes cannot hold still, or only at high cost.

const time = Date.UTC(2030, 0, 1, 12)
const MERGED = { time, unreachable: [] }

const wave = (length: number, scale: number): number[] =>
  Array.from({ length }, (_, i) => scale * (2 + Math.sin(i / 7)))
const encoded = (key: string): string => Buffer.from(key).toString('base64url')

const SERIES = {
  reads: wave(60, 20_000),
  writes: wave(60, 3_000),
  transactions: wave(60, 300),
  errors: wave(60, 1),
  p50Ms: wave(60, 1),
  p99Ms: wave(60, 9)
}

const party = (i: number) => ({
  owner: `worker-${i}`,
  shared: i % 4 > 1,
  since: time - 190_000 + i * 14_000,
  ttl: 10_000,
  expiresIn: 8_000,
  token: 7
})

const LOCKS = {
  time,
  held: 10_000,
  waiting: 1_200,
  missingPartitions: 0,
  locks: Array.from({ length: 100 }, (_, i) => ({
    key: encoded(`job:${i}`),
    partition: i,
    holderCount: 1,
    waiterCount: 12,
    holders: [party(0)],
    queue: Array.from({ length: 12 }, (_, n) => party(n + 1))
  }))
}

const TOPICS: Partial<LiveTopics> = {
  whoami: {
    user: null,
    roles: [],
    admin: true,
    monitor: true,
    read: [''],
    write: [''],
    lock: [''],
    clusterId: 'sample',
    node: 'n0',
    endpoints: []
  },
  history: {
    ...MERGED,
    start: time - 3_540_000,
    stepMs: 60_000,
    series: SERIES,
    errorCodes: { timeout: 4 }
  },
  load: {
    ...MERGED,
    requests: wave(1024, 20),
    bytes: wave(1024, 1e6),
    keys: wave(1024, 1_500),
    warnings: [
      { type: 'redis-database-size', partition: 7, message: 'Redis database 0 has outgrown it' }
    ]
  },
  locks: LOCKS,
  lock: LOCKS,
  slow: {
    ...MERGED,
    requests: [
      { time, node: 'n1', kind: 'put', code: 'ok', key: 'cart:7', tookMs: 2_000, syncMs: 1_800 }
    ]
  },
  plan: {
    moves: [
      { partition: 5, from: ['n4'], to: ['n1'], bytes: 2 ** 30, sentBytes: 2 ** 29, running: true }
    ],
    nodes: [],
    logs: { now: 1, later: 1 },
    copies: 1,
    bytes: 2 ** 29,
    estimatedMs: 16_000
  },
  transactions: {
    time,
    missingPartitions: 0,
    transactions: [
      {
        id: '000102030405060708090a0b0c0d0e0f-7-3',
        state: 'pending',
        since: time - 2_400,
        partitions: [1, 2],
        keys: [{ key: encoded('stock:tea'), access: 'write' }],
        keyCount: 2,
        blocked: 3,
        blockedMs: 1_900
      }
    ]
  }
}

function stream(response: ServerResponse, topics: Partial<LiveTopics>): void {
  const send = (name: string, data: unknown) =>
    response.write(`event: ${name}\ndata: ${JSON.stringify(data)}\n\n`)
  response.setHeader('content-type', 'text/event-stream')
  for (const [name, data] of Object.entries({ heartbeat: { time }, ...topics })) send(name, data)
  const timer = setInterval(() => send('heartbeat', { time }), 1_000)
  response.on('close', () => clearInterval(timer))
}

/** The cluster has 1,024 partitions, and its node `node-4` is down. */
export async function startSampleNode(nodes: number) {
  const cluster = sampleCluster(nodes, 1024, ['n4'])
  const server = createServer(({ url = '' }, response) => {
    if (url.endsWith('.css')) response.setHeader('content-type', 'text/css')
    if (url.startsWith('/v1/live')) stream(response, { ...TOPICS, cluster })
    else if (!url.startsWith('/ui/')) response.end(JSON.stringify(TOPICS.whoami))
    else response.end(readFileSync(`dist/console/${url === '/ui/' ? 'index.html' : basename(url)}`))
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  return { url, [Symbol.dispose]: () => server.close().closeAllConnections() }
}
