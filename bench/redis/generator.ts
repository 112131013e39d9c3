import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { connect } from 'node:net'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { Queue, Worker } from 'bullmq'
import { Redis } from 'ioredis'
import { runClosedLoop } from '../load/closed-loop.ts'
import { filled, type Job, keysOf, type Outcome, randomIndexes } from '../load/job.ts'
import { Window } from '../load/window.ts'
import { HOST } from '../peers/peer.ts'
import { serve, settingsOf } from '../rig/generator.ts'
import { openClient } from '../rig/keymesh.ts'
import { Connection, encode } from './connection.ts'

// One load generator for KeyMesh and Redis. Writes use the keys in turn, and reads at random.

export type RedisLoad = 'set' | 'get' | 'incr' | 'lpush' | 'zadd' | 'bullmq'

/** Where a load goes: to Redis ports, or through the KeyMesh client to keys with a prefix. */
export type Destination =
  | {
      readonly ports: readonly number[]
      readonly database: number
      readonly waitsForReplica: boolean
      /** Whether the callers share one connection, as they do in a Node.js program. */
      readonly isPipelined?: boolean
    }
  | { readonly keyPrefix: string }

export interface RedisJob extends Job {
  readonly command: RedisLoad
  readonly destination: Destination
}

export interface RedisSettings {
  readonly seeds: readonly string[]
  readonly keys: number
  readonly valueBytes: number
}

type Server = Extract<Destination, { readonly ports: unknown }>

const COLLECTIONS = 16
/** With a backlog, a worker fetches its next job in the call that completes the previous one. */
const JOBS_PER_SLOT = 4
const WAIT = encode('WAITAOF', '1', '1', '0')
const WAIT_REPLY_LINES = 3
const ACK_REQUEST_MS = 2

const settings = settingsOf<RedisSettings>()
const keys = keysOf(settings.keys)
const value = 'a'.repeat(settings.valueBytes)
const kv = await openClient(settings.seeds)
const draw = randomIndexes(keys.length, 1)
let writes = 0

const nextKey = (): string => keys[writes++ % keys.length] ?? ''
const randomKey = (): string => keys[draw()] ?? ''
const codeOf = (error: unknown): string => (error instanceof Error ? error.name : 'error')

const REQUESTS: Record<Exclude<RedisLoad, 'bullmq'>, () => string> = {
  set: () => encode('SET', nextKey(), value),
  get: () => encode('GET', randomKey()),
  incr: () => encode('INCR', `count/${nextKey()}`),
  lpush: () => encode('LPUSH', `list/${writes++ % COLLECTIONS}`, value),
  zadd: () => encode('ZADD', `scores/${writes++ % COLLECTIONS}`, `${draw()}`, randomKey())
}

serve(async (job: RedisJob) => {
  const { command, destination } = job
  if ('keyPrefix' in destination) return runClient(job, destination.keyPrefix)
  const isWaiting = destination.waitsForReplica && command !== 'get'
  const stop = isWaiting ? requestAcknowledgements(destination) : undefined
  const outcome =
    command === 'bullmq'
      ? runJobs(job, destination)
      : runCommands(job, destination, REQUESTS[command])
  return await outcome.finally(stop)
})

/**
 * In Redis 7.2, a `WAITAOF` that directly follows its write takes a whole second, unless another
 * one makes the primary ask its replica again. This keeps sending one that cannot be satisfied.
 */
function requestAcknowledgements({ ports }: Server): () => void {
  const socket = connect({ host: HOST, port: ports[0] ?? 0, noDelay: true }).resume()
  const timer = setInterval(() => socket.write(encode('WAITAOF', '0', '2', '1')), ACK_REQUEST_MS)
  return () => {
    clearInterval(timer)
    socket.destroy()
  }
}

function runClient(job: RedisJob, prefix: string): Promise<Outcome> {
  const bytes = filled(settings.valueBytes)
  const call =
    job.command === 'set'
      ? () => kv.put(prefix + nextKey(), bytes)
      : () => kv.get(prefix + randomKey())
  return runClosedLoop(job, call, codeOf)
}

async function runCommands(
  job: RedisJob,
  { ports, database, waitsForReplica, isPipelined }: Server,
  request: () => string
): Promise<Outcome> {
  const idle: Connection[] = []
  while (idle.length < job.inFlight) {
    const node = idle.length % ports.length
    const shared = isPipelined ? idle[0] : undefined
    idle.push(shared ?? (await Connection.open(ports[node] ?? 0, database)))
  }
  const isRead = job.command === 'get'
  const suffix = waitsForReplica && !isRead ? WAIT : ''
  const lines = (isRead ? 2 : 1) + (suffix === '' ? 0 : WAIT_REPLY_LINES)
  const call = async (): Promise<true> => {
    const connection = idle.pop() as Connection
    try {
      return await connection.send(request() + suffix, lines)
    } finally {
      idle.push(connection)
    }
  }
  const outcome = await runClosedLoop(job, call, codeOf)
  for (const connection of idle) connection.close()
  return outcome
}

/**
 * BullMQ writes only with scripts. If required, the reply to each waits for a later `WAITAOF`. The
 * scripts of a turn share it, because it blocks the connection.
 */
function connectQueue({ ports, database, waitsForReplica }: Server): Redis {
  const client = new Redis({
    host: HOST,
    port: ports[0] ?? 0,
    db: database,
    maxRetriesPerRequest: null
  })
  if (!waitsForReplica) return client
  const send = client.sendCommand.bind(client)
  let synced: Promise<unknown> | undefined
  client.sendCommand = (command, stream) => {
    const reply = send(command, stream)
    if (!command.name.startsWith('eval')) return reply
    synced ??= nextTurn().then(() => {
      synced = undefined
      return client.call('WAITAOF', 1, 1, 0)
    })
    return Promise.all([reply, synced]).then(([result]) => result)
  }
  return client
}

/** Each caller adds a job, and waits until the worker has completed it. */
async function runJobs(job: RedisJob, server: Server): Promise<Outcome> {
  const [producer, connection] = [connectQueue(server), connectQueue(server)]
  const queue = new Queue('bench', { connection: producer })
  const worker = new Worker('bench', async () => {}, { connection, concurrency: job.inFlight })
  const waiting = new Map<string | undefined, () => void>()
  worker.on('completed', ({ id }) => waiting.get(id)?.())
  await Promise.all([queue.waitUntilReady(), worker.waitUntilReady()])
  const call = async (): Promise<boolean> => {
    const jobId = randomUUID()
    const completion = new Promise<void>((resolve) => waiting.set(jobId, resolve))
    await queue.add('job', { value }, { jobId, removeOnComplete: true })
    await completion
    return waiting.delete(jobId)
  }
  const window = new Window()
  let completed = 0
  const producers = Array.from({ length: job.inFlight * JOBS_PER_SLOT }, async () => {
    while (!window.isOver) {
      const startedAt = performance.now()
      await call()
      completed++
      window.succeeded(performance.now() - startedAt)
    }
  })
  // A worker fills its slots one round trip at a time, and completes few jobs until then.
  while (completed < job.inFlight) await once(worker, 'completed')
  const outcome = await window.measure(job)
  await Promise.all(producers)
  await Promise.all([worker.close(), queue.close()])
  await nextTurn()
  await Promise.all([producer.quit(), connection.quit()])
  return outcome
}
