import { once } from 'node:events'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import type { QueueReport } from '../../../src/base/protocol/queue/jobs.ts'
import { text } from '../../../src/client/codecs/codecs.ts'
import { connect } from '../../../src/client/connect.ts'
import type { Queue } from '../../../src/layers/queue/api.ts'
import { queue } from '../../../src/layers/queue/queue.ts'
import { createNode, type Node } from '../../../src/node/index.ts'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'

// Queues over HTTP and on the command line, together with the workers of the library.

const sandbox = new NodeSandbox()
let node: Node

beforeAll(async () => {
  const data = join(sandbox.directory, 'node')
  node = await createNode({ data, listen: '127.0.0.1:0', http: 0, bootstrap: true, partitions: 4 })
  await node.ready
})

afterAll(async () => {
  await node.stop()
  await sandbox[Symbol.asyncDispose]()
})

async function send(line: string, body: string | null = null, headers = {}) {
  const [method = '', path] = line.split(' ')
  const url = new URL(`/v1/queues/${path}`, node.http)
  const response = await fetch(url, { method, body, headers })
  return (await response.json()) as { id: string; next?: string; entries: { id: string }[] }
}

/** Fails the next `count` jobs for good, and returns their values. */
async function failJobs(jobs: Queue<unknown>, count: number): Promise<unknown[]> {
  const stop = new AbortController()
  const values: unknown[] = []
  await jobs.work({ attempts: 1, onError: () => {}, signal: stop.signal }, ({ value }) => {
    if (values.push(value) === count) stop.abort()
    throw new Error('no\tluck')
  })
  return values
}

test('HTTP adds and counts jobs, and lists, retries and discards dead letters', async () => {
  const jobs = queue(node.kv.namespace('app/'), 'é/dead')
  const at = (call: string, query = '') => `%C3%A9/dead/${call}?prefix=app/${query}`
  const ids: string[] = []
  for (const order of [1, 2, 3])
    ids.push((await send(`POST ${at('jobs')}`, `{"order":${order}}`)).id)
  await send(`POST ${at('jobs', '&delay=600000')}`, '4')
  expect(await send(`GET ${at('counts')}`)).toEqual({ pending: 4, delayed: 1, dead: 0 })
  expect(await failJobs(jobs, 3)).toEqual([{ order: 1 }, { order: 2 }, { order: 3 }])

  const entries = ids.map((id, i) => ({
    id,
    value: `{"order":${i + 1}}`,
    error: 'Error: no\tluck',
    stack: expect.stringContaining('queues.long.test.ts')
  }))
  expect(await send(`GET ${at('dead', '&limit=2')}`)).toEqual({
    entries: entries.slice(0, 2),
    next: ids[1]
  })
  expect(await send(`GET ${at('dead', `&after=${ids[1]}`)}`)).toEqual({ entries: entries.slice(2) })
  const retry = `POST ${at('retry', `&id=${ids[0]}`)}`
  const repeatable = { 'idempotency-key': 'retry' }
  expect([
    await send(retry, null, repeatable),
    await send(retry, null, repeatable),
    await send(retry),
    await send(`DELETE ${at('dead', `&id=${ids[1]}`)}`)
  ]).toEqual([true, true, false, true].map((existed) => ({ existed })))
  expect(await jobs.counts()).toEqual({ pending: 2, delayed: 1, dead: 1 })
  const get = (path: string) => fetch(new URL(path, node.http))
  await expect
    .poll(async () => (await get('/v1/cluster/queues')).json())
    .toMatchObject({ queues: [{ prefix: 'app/', name: 'é/dead', ...(await jobs.counts()) }] })
  expect(await (await get('/metrics')).text()).toContain(
    'keymesh_queue_dead_letters{prefix="app/",queue="é/dead"} 1'
  )
})

test('a repeated request adds its job once, also after the job has run', async () => {
  const jobs = queue(node.kv, 'once')
  const add = (value = '1') => send('POST once/jobs', value, { 'idempotency-key': 'add' })
  const [first, ...repeats] = await Promise.all([add(), add(), add()])
  expect(first).toEqual({ id: expect.any(String) })
  expect(repeats).toEqual([first, first])
  await failJobs(jobs, 1)
  expect(await add()).toEqual(first)
  expect(await add('2')).toMatchObject({ error: { code: 'idempotency_reused' } })
  expect(await jobs.counts()).toEqual({ pending: 0, delayed: 0, dead: 1 })
})

test('a page of large dead letters is short', async () => {
  for (let i = 0; i < 2; i++) await send('POST large/jobs', 'x'.repeat(1024 * 1024))
  await failJobs(queue(node.kv, 'large'), 2)
  const { entries, next } = await send('GET large/dead')
  expect(entries.map(({ id }) => id)).toEqual([next])
})

test.each([
  ['POST /jobs', 'without braces'],
  ['POST a%7Bb/jobs', 'without braces'],
  ['GET %ff/counts', 'percent-encoded'],
  ['POST q/jobs?prefix=%7B%7D', 'empty tag'],
  ['POST q/jobs?delay=-1', 'too small'],
  ['POST q/retry', 'id is missing'],
  [`POST ${'x'.repeat(4_060)}/jobs`, 'the maximum is 4096'],
  [`GET ${'x'.repeat(5_000)}/dead`, 'the maximum is 4096'],
  [`DELETE q/dead?id=${'x'.repeat(5_000)}`, 'the maximum is 4096']
])('a bad request names its cause: %#', async (line, cause) => {
  expect(await send(line)).toMatchObject({ error: { message: expect.stringContaining(cause) } })
})

test('HTTP lists pending jobs, and stores the trace context of the first request', async () => {
  const traceparent = `00-${'1'.repeat(32)}-${'2'.repeat(16)}-01`
  const add = (key: string, headers = {}) =>
    send('POST traced/jobs?delay=600000', '1', { 'idempotency-key': key, ...headers })
  const first = await add('traced', { traceparent, tracestate: 'a=b' })
  const second = await add('untraced', { traceparent: 'invalid' })
  expect([await add('traced'), await add('untraced', { traceparent })]).toEqual([first, second])
  const traces = [first, second].map(({ id }) => `queue/{traced}/trace/${id}`)
  expect(await node.kv.namespace('', { codec: text }).getMany(traces)).toEqual([
    `traceparent=${traceparent}&tracestate=a%3Db`,
    undefined
  ])
  const job = { value: '1', state: 'delayed', attempts: 0, dueIn: expect.any(Number) }
  expect(await send('GET traced/jobs?limit=1')).toEqual({
    entries: [{ ...first, ...job }],
    next: first.id
  })
  expect(await send(`GET traced/jobs?after=${first.id}`)).toEqual({
    entries: [{ ...second, ...job }]
  })
})

test('the command line does the same', async () => {
  const environment = { KEYMESH_SEED: node.p2p, KEYMESH_TIMEOUT: '60s' }
  const keymesh = async (line: string, code = 0, stdin = ''): Promise<string> => {
    const run = await runCommand(['queue', ...line.split(' '), '--prefix', 'cli/'], {
      environment,
      stdin
    })
    expect(run.code, run.stderr).toBe(code)
    return run.stdout.toString().trimEnd()
  }
  const first = await keymesh('add q [1]')
  const second = JSON.parse(await keymesh('add q - --json', 0, 'text')).id
  await keymesh('add q 3 --delay 1h')
  expect(await failJobs(queue(node.kv.namespace('cli/'), 'q'), 2)).toEqual([[1], 'text'])
  const error = JSON.stringify('Error: no\tluck')
  expect(await keymesh('dead q')).toBe(`${first}\t[1]\t${error}\n${second}\ttext\t${error}`)
  expect(JSON.parse(await keymesh('dead q --json'))).toHaveProperty('entries.1.id', second)
  expect(await keymesh(`retry q ${first} none`, 1)).toBe(
    'retried 1 dead letter\nthere is no dead letter "none"'
  )
  expect(await keymesh(`discard q ${second}`)).toBe('discarded 1 dead letter')
  expect(await keymesh('counts q')).toBe('2 pending (1 delayed), 0 dead')
  await keymesh('counts {q}', 2)
  await failJobs(queue(node.kv.namespace('cli/'), 'q'), 1)
  expect(await keymesh('retry-all q')).toBe('retried 1 dead letter')
  expect(await keymesh('add q 4 --key k')).toMatch(/:k$/)
  const id = await keymesh('add q 5 --key k --rerun')
  expect(await node.kv.get(`cli/queue/{q}/pending/${id}`)).toBe(5)
  const listed = await runCommand(['queue', 'list'], { environment })
  expect(listed.code, listed.stderr).toBe(0)
  expect(listed.stdout.toString()).toMatch(/^q +cli\/ +3 +1 +0 +\d/m)
  expect(await keymesh('cancel q k')).toBe('cancelled')
  await keymesh('cancel q k', 1)
})

test.each(['remote', 'embedded'])('a worker warns, and ends with its %s client', async (name) => {
  const data = join(sandbox.directory, name)
  await using own = await createNode({ data, listen: '127.0.0.1:0', http: 0, bootstrap: true })
  await own.ready
  const kv = name === 'remote' ? await connect({ seeds: own.p2p, timeout: 30_000 }) : own.kv
  await queue(kv, name).add(1)
  const working = queue(kv, name).work({ attempts: 1 }, () => Promise.reject(new Error('broken')))
  expect(await once(process, 'warning')).toMatchObject([{ code: 'KEYMESH_QUEUE' }])
  await (name === 'remote' ? kv.close() : own.stop())
  await working
})

test('the list has the queues of all leaders, also right after a node has stopped', async () => {
  const addresses = { listen: '127.0.0.1:0', http: 0 }
  const start = (zone: string, options: object) =>
    createNode({ data: join(sandbox.directory, zone), zone, ...addresses, ...options })
  await using first = await start('a', { bootstrap: true, partitions: 8 })
  await using second = await start('b', { seeds: [first.p2p] })
  await using third = await start('c', { seeds: [first.p2p] })
  await Promise.all([first.ready, second.ready, third.ready])
  const environment = { KEYMESH_SEED: second.p2p, KEYMESH_TIMEOUT: '60s' }
  const mayStop = await runCommand(['cluster', 'can-stop', '--zone', 'a', '--wait'], {
    environment
  })
  expect(mayStop.code, mayStop.stderr).toBe(0)
  const names = Array.from('abcdefghijkl', (letter) => `${letter} é/\n`)
  for (const name of names) await queue(second.kv.namespace('app/'), name).add(1)
  const listed = async (): Promise<string[]> => {
    const { code, stdout, stderr } = await runCommand(['queue', 'list', '--json'], { environment })
    expect(code, stderr).toBe(0)
    const { queues }: QueueReport = JSON.parse(stdout.toString())
    return queues.map(({ name }) => name).sort()
  }
  expect(await listed()).toEqual(names)
  await first.stop()
  expect(await listed()).toEqual(names)
})
