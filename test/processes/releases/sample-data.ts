import { deepEqual, equal, match, ok, rejects } from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { setTimeout as pause } from 'node:timers/promises'
import { Redis } from 'ioredis'
import { z } from 'zod'
import type { NodeProcess } from '../../../cluster/nodes.ts'
import type * as ClientModule from '../../../src/client/index.ts'
import type * as FilesModule from '../../../src/layers/files/index.ts'
import type * as QueueModule from '../../../src/layers/queue/index.ts'
import type * as TablesModule from '../../../src/layers/tables/index.ts'
import type * as TokensModule from '../../../src/layers/tokens/index.ts'
import { type Run, runCommand } from '../../support/processes/command.ts'
import { metric, READY_MS_MAX } from '../../support/processes/harness.ts'
import type { Build } from '../../support/processes/released.ts'

/** The committed backups must not expire. */
const TTL_MS = 500 * 365 * 24 * 3_600_000
/** Enough to reach every partition. */
const KEYS = Array.from({ length: 40 }, (_, i) => `app/${i}`)
/** Stored in a value file, even if compressed. */
const LARGE_VALUE = createHash('shake128', { outputLength: 18_000 }).digest('base64')
/** From cluster version 5 on, stored in a value file too. */
const MEDIUM_VALUE = LARGE_VALUE.slice(0, 1_000)
/** Stored in several chunks. */
const LARGE_FILE = '0123456'.repeat(50_000)
/** Stored in several pages. */
const LARGE_LIST = Array.from({ length: 2_000 }, (_, i) => `item ${i}`)

const APP = { prefix: 'app/' }

/** The cursors of a snapshot and of a watch, for the same state. */
export type Cursors = Readonly<Record<'moment' | 'watch', string>>

/** What programs keep outside the cluster. */
export type Tokens = Readonly<Record<'session' | 'scan' | 'visitor', string>>

/** Writes and checks one example of each kind of data, with the library and command of a build. */
export class SampleData {
  readonly kv: ClientModule.KeyMesh
  readonly #redis: Redis
  readonly #build: Build
  readonly #node: NodeProcess

  static async connect(build: Build, node: NodeProcess): Promise<SampleData> {
    const { connect }: typeof ClientModule = await import(build.module('client/index.js'))
    const kv = await connect({ seeds: await node.listening(), timeout: READY_MS_MAX })
    return new SampleData(build, node, kv, new Redis(await node.listening('redis')))
  }

  constructor(build: Build, node: NodeProcess, kv: ClientModule.KeyMesh, redis: Redis) {
    this.#build = build
    this.#node = node
    this.kv = kv
    this.#redis = redis
  }

  /** Returns the token of a user who may read `app/`. */
  async write(): Promise<string> {
    const [kv, redis, files, people] = await this.#stores()
    await kv.batch([...KEYS, 'deleted'].map((put) => ({ put, value: 'first' })))
    await kv.put('large', LARGE_VALUE)
    await kv.put('medium', MEDIUM_VALUE)
    await kv.put('expiring', 1, { ttl: TTL_MS })
    await kv.put('expired', 1, { ttl: 1 })
    await kv.increment('counter', 7)
    await redis.set('string', 'text', 'PX', TTL_MS)
    await redis.rpush('list', 'popped', ...LARGE_LIST)
    await redis.hset('hash', 'a', '1')
    await redis.sadd('set', 'a')
    await redis.zadd('zset', 0.5, 'a')
    await redis.xadd('stream', '1-1', 'a', 'b')
    await files.write('large', LARGE_FILE)
    await files.write('replaced', 'first')
    await people.insert({ id: 1, email: 'a' })
    await this.run('role', 'add', 'reader', '--read', 'app/')
    return await this.run('user', 'add', 'ada', '--role', 'reader')
  }

  /** Overwrites, extends and deletes some of what `write` stored. */
  async change(): Promise<void> {
    const [kv, redis, files, people] = await this.#stores()
    await kv.batch([...KEYS.map((put) => ({ put, value: put })), { delete: 'deleted' }])
    await kv.increment('counter')
    await redis.lpop('list')
    await redis.hset('hash', 'b', '2')
    await files.write('replaced', 'second')
    await people.insert({ id: 2, email: 'b' })
  }

  /** Checks the result of `write` and `change`. */
  async check(token: string): Promise<void> {
    const [kv, redis, files, people] = await this.#stores()
    await checkKeys(kv)
    for (const ms of [(await kv.getEntry('expiring'))?.expiresIn ?? 0, await redis.pttl('string')])
      ok(ms > 0.9 * TTL_MS && ms <= TTL_MS, `a TTL of ${TTL_MS} ms has become ${ms} ms`)

    equal(await redis.dbsize(), 6)
    equal(await redis.get('string'), 'text')
    deepEqual(await redis.lrange('list', 0, -1), LARGE_LIST)
    deepEqual(await redis.hgetall('hash'), { a: '1', b: '2' })
    deepEqual(await redis.smembers('set'), ['a'])
    equal(await redis.zscore('zset', 'a'), '0.5')
    deepEqual(await redis.xrange('stream', '-', '+'), [['1-1', ['a', 'b']]])

    equal(await (await files.open('large'))?.text(), LARGE_FILE)
    equal(await (await files.open('replaced'))?.text(), 'second')
    deepEqual(await people.get({ email: 'b' }), { id: 2, email: 'b' })
    await rejects(people.insert({ id: 3, email: 'a' }), { code: 'conflict', index: 'byEmail' })

    const headers = { authorization: `Bearer ${token}` }
    equal((await this.#fetch('/app/0', { headers })).status, 200)
    equal((await this.#fetch('/counter', { headers })).status, 403)
  }

  /** Not part of `check`, because the backups before version 5 lack this value. */
  async checkMediumValue(): Promise<void> {
    equal(await this.kv.get('medium'), MEDIUM_VALUE)
  }

  /** Leaves a dead letter, a job that has failed once, and a job with a key. */
  async writeJobs(): Promise<void> {
    const jobs = await this.#queue()
    await jobs.add('dead')
    equal(await runJob(jobs, 1, 'final'), 'dead 1')
    await jobs.add('failed')
    equal(await runJob(jobs, 2, 'temporary'), 'failed 1')
    await jobs.add('keyed', { key: 'k' })
  }

  /** Runs all that `writeJobs` has left. */
  async checkJobs(): Promise<void> {
    const jobs = await this.#queue()
    const { value: letter } = await jobs.deadLetters().next()
    deepEqual([letter?.value, letter?.error], ['dead', 'Error: final'])
    await jobs.retry(letter.id)
    const runs = [await runJob(jobs, 2), await runJob(jobs, 2), await runJob(jobs, 2)]
    deepEqual(runs.sort(), ['dead 1', 'failed 2', 'keyed 1'])
    equal(await jobs.cancel('k'), false)
  }

  async awaitKeyIndex(): Promise<void> {
    const url = await this.#node.ready(READY_MS_MAX)
    const deadline = performance.now() + READY_MS_MAX
    while ((await metric(url, 'keymesh_key_index_complete')) !== 1) {
      ok(performance.now() < deadline, 'the key index is not complete')
      await pause(50)
    }
  }

  /** Short scans read the key index. */
  async checkKeyIndex(): Promise<void> {
    await this.awaitKeyIndex()
    const keysOf = async (entries: AsyncIterable<{ readonly key: unknown }>) => {
      const keys: unknown[] = []
      for await (const { key } of entries) keys.push(key)
      return keys
    }
    const { kv } = this
    deepEqual(await keysOf(kv.scan({ ...APP, limit: KEYS.length })), KEYS.toSorted())
    deepEqual(await keysOf(kv.scan({ start: 'counter', limit: 2 })), ['counter', 'expiring'])
  }

  /** Call it after `write`. Needs version 4. */
  async takeTokens(): Promise<Tokens> {
    const tokens: typeof TokensModule = await import(this.#build.module('layers/tokens/index.js'))
    const issuer = await this.run('user', 'add', 'shop', '--role', 'reader', '--issuer')
    const written = await this.#fetch('/session', { method: 'PUT', body: 'seen' })
    const page = await this.#fetch('?prefix=app/&limit=1')
    return {
      session: written.headers.get('keymesh-session') ?? '',
      scan: ((await page.json()) as { cursor: string }).cursor,
      visitor: await tokens.issueToken(issuer, { subject: 'guest', read: ['app/1'] })
    }
  }

  async checkTokens({ session, scan, visitor }: Tokens): Promise<void> {
    const inSession = { headers: { 'keymesh-session': session } }
    equal(await (await this.#fetch('/session?consistency=session', inSession)).text(), 'seen')
    const page = await this.#fetch(`?prefix=app/&limit=1&cursor=${encodeURIComponent(scan)}`)
    match(await page.text(), /"key":"app\/1"/)
    const asVisitor = { headers: { authorization: `Bearer ${visitor}` } }
    equal((await this.#fetch('/app/1', asVisitor)).status, 200)
    equal((await this.#fetch('/app/0', asVisitor)).status, 403)
  }

  /** Call it between `write` and `change`, in a cluster with history. */
  async takeCursors(): Promise<Cursors> {
    const snapshot = await this.kv.snapshot(APP)
    await snapshot.close()
    ok(snapshot.cursor, 'the snapshot has no cursor')
    for await (const { cursor } of this.kv.watch(APP))
      return { moment: snapshot.cursor, watch: cursor }
    throw new Error('the watch has ended without an event')
  }

  /** Checks that the cursors show the result of `write`, and lead to that of `change`. */
  async checkHistory({ moment, watch }: Cursors): Promise<void> {
    const { kv } = this
    const snapshot = await kv.snapshot({ at: moment })
    deepEqual(await snapshot.getMany([...KEYS, 'deleted']), Array(KEYS.length + 1).fill('first'))
    await snapshot.close()
    const expected = KEYS.map((key) => `${key} was first`).sort()
    const describe = (
      event: ClientModule.KeyEvent<unknown> | ClientModule.Change<unknown>
    ): string[] => (event.type === 'put' ? [`${event.key} was ${event.previous?.value}`] : [])
    const [fed, watched]: [string[], string[]] = [[], []]
    for await (const { events } of kv.changes({ ...APP, from: moment }))
      if (fed.push(...events.flatMap(describe)) >= KEYS.length) break
    deepEqual(fed.sort(), expected)
    for await (const event of kv.watch({ ...APP, from: watch, previous: true }))
      if (watched.push(...describe(event)) >= KEYS.length) break
    deepEqual(watched.sort(), expected)
  }

  /**
   * The batch of `change` also deleted a key outside `app/`. Only a history with origins proves
   * that one transaction did so.
   */
  async checkOrigins({ moment }: Cursors, hasOrigins: boolean): Promise<void> {
    const run = await this.#start(['restore', '--at', moment, '--prefix', APP.prefix, '--dry-run'])
    const finding = hasOrigins
      ? /the transaction of .* and also "deleted"/
      : /the writes of .* and also "deleted".* if one transaction made both/
    match(run.stdout + run.stderr, finding)
  }

  /** Runs a `keymesh` command, and returns its output. */
  async run(...args: readonly string[]): Promise<string> {
    const run = await this.#start(args)
    equal(run.code, 0, run.stderr)
    return run.stdout.toString().trim()
  }

  async close(): Promise<void> {
    this.#redis.disconnect()
    await this.kv.close()
  }

  async #start(args: readonly string[]): Promise<Run> {
    const environment = { KEYMESH_SEED: await this.#node.listening(), KEYMESH_TIMEOUT: '60s' }
    return await runCommand(args, { program: this.#build.program, environment })
  }

  async #fetch(path: string, request: RequestInit = {}): Promise<Response> {
    return await fetch(`${await this.#node.ready(READY_MS_MAX)}/v1/kv${path}`, request)
  }

  async #queue(): Promise<QueueModule.Queue<string>> {
    const { queue }: typeof QueueModule = await import(this.#build.module('layers/queue/index.js'))
    return queue<string>(this.kv, 'jobs')
  }

  async #stores() {
    const { module } = this.#build
    const files: typeof FilesModule = await import(module('layers/files/index.js'))
    const tables: typeof TablesModule = await import(module('layers/tables/index.js'))
    const schema = z.object({ id: z.number(), email: z.string() })
    const indexes = { byEmail: { on: ['email'], unique: true } } as const
    const definition = tables.defineTable({ schema, key: 'id', indexes })
    const { people } = await tables.openTables(this.kv, { people: definition })
    return [this.kv, this.#redis, await files.openFiles(this.kv), people] as const
  }
}

/** The part of `SampleData.check` that every release can store. */
export async function checkKeys(kv: ClientModule.KeyMesh): Promise<void> {
  deepEqual(await kv.getMany(KEYS), KEYS)
  equal(await kv.count(APP), KEYS.length)
  deepEqual(await kv.getMany(['large', 'counter']), [LARGE_VALUE, 8])
  deepEqual(await kv.getMany(['deleted', 'expired']), [undefined, undefined])
}

/** Runs the next job, which fails with `problem` if there is one. Returns its value and attempt. */
async function runJob(jobs: QueueModule.Queue<string>, attempts: number, problem?: string) {
  const stop = new AbortController()
  let seen = ''
  await jobs.work({ attempts, backoff: 0, signal: stop.signal }, ({ value, attempt }) => {
    seen = `${value} ${attempt}`
    stop.abort()
    if (problem !== undefined) throw new Error(problem)
  })
  return seen
}

export async function withSampleData<T>(
  build: Build,
  node: NodeProcess | undefined,
  use: (data: SampleData) => Promise<T>
): Promise<T> {
  ok(node, 'the cluster has not started')
  const data = await SampleData.connect(build, node)
  return await use(data).finally(() => data.close())
}
