import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import KeyvRedis from '@keyv/redis'
import { Queue, Worker } from 'bullmq'
import { createCache } from 'cache-manager'
import { RedisStore } from 'connect-redis'
import { Cluster, Redis, type RedisOptions } from 'ioredis'
import { Keyv } from 'keyv'
import { RateLimiterRedis } from 'rate-limiter-flexible'
import { createClient } from 'redis'
import Redlock from 'redlock'
import { onTestFinished } from 'vitest'
import { Program } from './program.ts'

export const HOST = '127.0.0.1'
export const run = promisify(execFile)

/** Debian installs its Python packages for this interpreter, which may not be first on the PATH. */
export const PYTHON = ['/usr/bin/python3', '-B']

export interface Ports {
  readonly port: number
  /** The workers of queues connect to this port. */
  readonly workerPort: number
}

export interface Workload {
  /** Performs one operation, whose effect is usually to increment `key`. */
  write(key: string): Promise<unknown>
  /** Returns how often the operation took effect, if that is not the value of `key`. */
  count?(key: string): Promise<number>
  /** Whether the library sends a command again when its connection breaks. */
  readonly resends?: true
}

export const urlOf = (port: number): string => `redis://${HOST}:${port}`

/** The tests kill nodes, so connection errors are expected. Failed commands still reject. */
const ignoreConnectionError = (): void => {}

export function openIoredis(options: RedisOptions & { replyMapping?: never }): Redis {
  const client = new Redis({ host: HOST, ...options }).on('error', ignoreConnectionError)
  onTestFinished(() => client.disconnect())
  return client
}

export function openIoredisCluster(port: number, shardedSubscribers = false): Cluster {
  const client = new Cluster([{ host: HOST, port }], {
    slotsRefreshTimeout: 10_000,
    shardedSubscribers
  })
  onTestFinished(() => client.disconnect())
  return client.on('error', ignoreConnectionError)
}

export async function openNodeRedis(port: number) {
  const client = createClient({ url: urlOf(port), socket: { reconnectStrategy: 100 } })
  onTestFinished(() => client.destroy())
  return await client.on('error', ignoreConnectionError).connect()
}

export function startCeleryWorker(port: number): Program {
  const args = '-m celery -A tasks worker --pool threads --concurrency 4 --without-mingle'
  return new Program([...PYTHON, ...args.split(' ')], { REDIS_URL: urlOf(port) })
}

function programWorkload(command: readonly string[], port: number): Workload {
  const program = new Program(command, { REDIS_URL: urlOf(port) })
  return { write: (key) => program.call(key) }
}

type Workloads = Readonly<Record<string, (ports: Ports) => Workload | Promise<Workload>>>

/** These clients know one address, and wait for the node to return. */
export const FIXED_ADDRESS_WORKLOADS: Workloads = {
  ioredis: ({ port }) => {
    const client = openIoredis({ port, maxRetriesPerRequest: 0 })
    return { write: (key) => client.incr(key) }
  },
  redis: async ({ port }) => {
    const client = await openNodeRedis(port)
    return { write: (key) => client.multi().incrBy(key, 2).decr(key).exec() }
  },
  'connect-redis': async ({ port }) => {
    const store = new RedisStore({ client: await openNodeRedis(port) })
    return {
      write: (key) => store.set(key, { cookie: { originalMaxAge: null } }),
      count: async (key) => ((await store.get(key)) ? 1 : 0)
    }
  },
  redlock: ({ port }) => {
    const client = openIoredis({ port, maxRetriesPerRequest: 0 })
    const redlock = new Redlock([client as unknown as Redlock.CompatibleRedisClient], {
      retryCount: 0
    })
    return {
      write: async (key) => {
        const lock = await redlock.lock(`lock:${key}`, 60_000)
        await client.incr(key)
        await (await lock.extend(60_000)).unlock()
      }
    }
  },
  'rate-limiter-flexible': ({ port }) => {
    const storeClient = openIoredis({ port, maxRetriesPerRequest: 0 })
    const limiter = new RateLimiterRedis({ storeClient, points: 5, duration: 600 })
    return {
      write: (key) => limiter.consume(key),
      count: async (key) => (await limiter.get(key))?.consumedPoints ?? 0
    }
  },
  'cache-manager': async ({ port }) => {
    const store = new KeyvRedis(urlOf(port), { throwOnErrors: true })
    const keyv = new Keyv({ store }).on('error', ignoreConnectionError)
    onTestFinished(() => store.disconnect(true))
    await store.getClient()
    const cache = createCache({ stores: [keyv as never] })
    const count = async (key: string) => (await cache.get<number>(key)) ?? 0
    // The cache hides a failed write, so only a value that was read back counts as acknowledged.
    const write = async (key: string) => {
      await cache.set(key, 1, 600_000)
      if ((await count(key)) === 0) throw new Error('the value was not stored')
    }
    return { write, count }
  },
  bullmq: ({ port, workerPort }) => {
    const connection = openIoredis({ port: workerPort, maxRetriesPerRequest: null })
    const worker = new Worker('jobs', ({ name }) => connection.incr(name), {
      connection,
      concurrency: 8
    })
    const queue = new Queue('jobs', { connection: openIoredis({ port }) }).on(
      'error',
      ignoreConnectionError
    )
    onTestFinished(() => worker.close(true))
    return { write: (key) => queue.add(key, {}, { jobId: key }) }
  },
  'redis-py': ({ port }) => ({
    ...programWorkload([...PYTHON, 'tasks.py', 'lock'], port),
    resends: true
  }),
  celery: ({ port, workerPort }) => {
    startCeleryWorker(workerPort)
    return programWorkload([...PYTHON, 'tasks.py', 'enqueue'], port)
  },
  sidekiq: ({ port, workerPort }) => {
    new Program(['sidekiq', '--require', './jobs.rb'], { REDIS_URL: urlOf(workerPort) })
    return programWorkload(['ruby', 'jobs.rb'], port)
  },
  'redis-cli': ({ port }) => ({
    write: (key) => run('redis-cli', ['-e', '-u', urlOf(port), 'incr', key])
  })
}

/** These clients are given one address, and find the other nodes by themselves. */
export const DISCOVERING_WORKLOADS: Workloads = {
  sentinel: ({ port }) => {
    const client = openIoredis({
      sentinels: [{ host: HOST, port }],
      name: 'keymesh',
      maxRetriesPerRequest: 0
    })
    return { write: (key) => client.incr(key) }
  },
  cluster: ({ port }) => {
    const client = openIoredisCluster(port)
    return { write: (key) => client.incr(key), resends: true }
  }
}
