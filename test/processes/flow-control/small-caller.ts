import { once } from 'node:events'
import { Agent, type IncomingMessage, request } from 'node:http'
import process from 'node:process'
import { setInterval } from 'node:timers/promises'
import { Redis } from 'ioredis'
import type * as Client from '../../../src/client/index.ts'

// Makes small calls through every interface, in a process of its own so that the readers of the
// test cannot delay it. On the message `stop`, reports the slowest call of each kind and the
// errors.

const { connect } = (await import(
  new URL('../../../dist/client/index.js', import.meta.url).href
)) as typeof Client

const [seed = '', http = '', redisUrl = ''] = process.argv.slice(2)
const kv = await connect({ seeds: seed })
const redis = new Redis(redisUrl)
const report = { slowestMs: {} as Record<string, number>, errors: [] as string[] }

/** One open connection: Node.js accepts one per turn, so a new one would queue behind hundreds. */
const agent = new Agent({ keepAlive: true, maxSockets: 1 })

async function fetchOk(path: string, body?: string): Promise<void> {
  const sent = request(http + path, { method: body === undefined ? 'GET' : 'POST', agent })
  const [response] = (await once(sent.end(body), 'response')) as [IncomingMessage]
  const text = (await response.toArray()).join('')
  if (response.statusCode !== 200) throw new Error(text)
}

const transaction = JSON.stringify({ ops: [{ get: 'small' }, { get: 'other' }] })
const calls: Record<string, () => Promise<unknown>> = {
  put: () => kv.put('small', 1),
  get: () => kv.get('small'),
  'HTTP get': () => fetchOk('/v1/kv/small'),
  'HTTP transaction': () => fetchOk('/v1/txn', transaction),
  'Redis GET': () => redis.get('small')
}

for (const call of Object.values(calls)) await call()
const lock = await kv.lock(`small ${process.pid}`, { ttl: 3_000 })
lock.signal.addEventListener('abort', () => report.errors.push('the lock was lost'))
process.once('message', () => process.send?.(report, () => process.exit()))
process.once('disconnect', () => process.exit())
process.send?.('ready')

for await (const _ of setInterval(100)) {
  for (const [name, call] of Object.entries(calls)) {
    const startedAt = performance.now()
    await call().catch((error) => report.errors.push(`${name}: ${error}`))
    const ms = Math.round(performance.now() - startedAt)
    report.slowestMs[name] = Math.max(ms, report.slowestMs[name] ?? 0)
  }
}
