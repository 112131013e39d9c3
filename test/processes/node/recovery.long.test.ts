import { cpSync, existsSync, readdirSync, renameSync, rmSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import type { ProcessCluster } from '../../../cluster/process-cluster.ts'
import { runCommand } from '../../support/processes/command.ts'
import { get, NodeSandbox, put, READY_MS_MAX } from '../../support/processes/harness.ts'
import { Load } from '../load.ts'

// Two of three nodes are lost permanently under load, and `keymesh recover` restores the third.

const TEST_MS_MAX = 240_000
const sandbox = new NodeSandbox()
const data = join(sandbox.directory, 'node-1')
let cluster: ProcessCluster
/** A lock token and a session from before the recovery. */
let token = 0
let session = ''
const idempotencyHeaders = { 'idempotency-key': 'pay-1', 'content-type': 'application/json' }
/** Large enough for a value file. */
const LARGE = 'large'.repeat(10_000)
/** Names of the acknowledged two-key transactions. */
const sales: string[] = []

interface JsonResponse {
  readonly status: number
  readonly session: string
  readonly json: Readonly<Record<string, unknown>>
}

async function post(url: string, path: string, body: unknown, headers = {}): Promise<JsonResponse> {
  const type = { 'content-type': 'application/json' }
  const sent = { method: 'POST', headers: { ...type, ...headers }, body: JSON.stringify(body) }
  const response = await fetch(`${url}${path}`, sent)
  const json = (await response.json()) as JsonResponse['json']
  return { status: response.status, session: response.headers.get('keymesh-session') ?? '', json }
}

/** Runs transactions until the node is killed. */
async function sell(worker: number): Promise<void> {
  for (let i = 0; ; i++) {
    const name = `${worker}-${i}`
    const ops = [`sold:${name}`, `paid:${name}`].map((key) => ({ put: key, value: name }))
    try {
      const { status } = await post(cluster.urls[worker] ?? '', '/v1/txn', { ops })
      if (status === 200) sales.push(name)
    } catch {
      return
    }
  }
}

const recover = (...args: string[]) => runCommand(['recover', '--data', data, ...args])

/** Names, sizes and times of all files. */
function filesIn(directory: string): readonly string[] {
  return readdirSync(directory, { recursive: true })
    .map((name) => {
      const { size, mtimeMs } = statSync(join(directory, String(name)))
      return `${name} ${size} ${mtimeMs}`
    })
    .sort()
}

/** Returns how many of `keys` exist. */
async function countExisting(url: string, keys: readonly string[]): Promise<number> {
  const answers = await Promise.all(keys.map((key) => get(url, key)))
  return answers.filter(({ status }) => status === 200).length
}

beforeAll(async () => {
  cluster = await sandbox.cluster({ partitions: 8 }).start()
  const [url = ''] = cluster.urls
  expect((await put(url, 'large', LARGE)).status).toBeLessThan(300)
  const load = new Load('lost', () => cluster.urls)
  void [0, 1, 2].map(sell)
  token = Number((await post(url, '/v1/locks/job', { ttl: 600_000 })).json.token)
  const paid = await post(url, '/v1/kv/balance/increment', { by: 5 }, idempotencyHeaders)
  session = paid.session
  expect([token > 0, paid.status]).toEqual([true, 200])
  await load.waitForWrites(300)
  const running = await recover()
  expect([running.code, running.stderr]).toEqual([2, expect.stringContaining('is in use')])
  for (const i of [0, 1, 2]) await cluster.kill(i)
  await load.stop()
  rmSync(join(sandbox.directory, 'node-2'), { recursive: true })
  renameSync(join(sandbox.directory, 'node-3'), join(sandbox.directory, 'mislaid'))
}, TEST_MS_MAX)
afterAll(() => sandbox[Symbol.asyncDispose]())

test('a dry run reports the surviving data and changes no file', async () => {
  const before = filesIn(data)
  const { code, stdout } = await recover('--dry-run', '--json')
  expect(code).toBe(0)
  const report = JSON.parse(stdout.toString())
  expect(report).toMatchObject({ recovered: false, replicas: 3, partitions: { length: 8 } })
  expect(filesIn(data)).toEqual(before)
})

test(
  'the recovered node serves, and rejects old lock tokens and sessions',
  async () => {
    const { code, stdout } = await recover('--json')
    expect(code).toBe(0)
    const { transactions, kept, clusterId } = JSON.parse(stdout.toString())
    expect(readdirSync(kept).sort()).toEqual(['log', 'state'])
    const node = sandbox.start('node-1', [])
    const url = await node.ready(READY_MS_MAX)
    cluster.nodes[0] = node
    cluster.urls.splice(0, 3, url)
    const status = await fetch(`${url}/v1/cluster`)
    expect(await status.json()).toMatchObject({ clusterId, nodes: { length: 1 } })
    const sold = await countExisting(
      url,
      sales.map((name) => `sold:${name}`)
    )
    const paid = await countExisting(
      url,
      sales.map((name) => `paid:${name}`)
    )
    expect(sales.length).toBeGreaterThan(0)
    expect(Math.min(sold, paid)).toBeGreaterThan(sales.length / 2)
    expect(Math.abs(sold - paid)).toBeLessThanOrEqual(transactions.incomplete)
    const fence = { 'keymesh-fence-key': 'job', 'keymesh-fence-token': String(token) }
    const late = await fetch(`${url}/v1/kv/job`, { method: 'PUT', body: 'x', headers: fence })
    expect([late.status, await late.text()]).toEqual([412, expect.stringContaining('fenced')])
    const headers = { 'keymesh-session': session }
    expect((await fetch(`${url}/v1/kv/balance`, { headers })).status).toBe(400)
    const again = await post(url, '/v1/kv/balance/increment', { by: 5 }, idempotencyHeaders)
    expect(again).toMatchObject({ status: 200, json: { value: 5 } })
    expect((await get(url, 'balance')).text).toBe('5')
    expect((await get(url, 'large')).text).toBe(LARGE)
  },
  TEST_MS_MAX
)

test(
  'new nodes join and keep the data when the recovered node is killed',
  async () => {
    const seed = await cluster.nodes[0]?.listening()
    const joined = ['new-1', 'new-2'].map((name) => sandbox.start(name, ['--seed', seed ?? '']))
    const urls = await Promise.all(joined.map((node) => node.ready(READY_MS_MAX)))
    const replicas = async (): Promise<readonly number[]> => {
      const answer = await fetch(`${urls[0]}/v1/cluster`)
      const { nodes } = (await answer.json()) as { nodes: { replicas: number }[] }
      return nodes.map((node) => node.replicas)
    }
    await expect.poll(replicas, { timeout: READY_MS_MAX }).toEqual([8, 8, 8])
    const environment = { KEYMESH_SEED: seed ?? '', KEYMESH_TIMEOUT: '60s' }
    const copied = await runCommand(['cluster', 'set', 'replicas', '3', '--wait'], { environment })
    expect(copied.code).toBe(0)
    expect((await put(urls[0] ?? '', 'after', 'the loss')).status).toBe(200)
    await cluster.kill(0)
    await expect.poll(async () => (await get(urls[1] ?? '', 'after')).text).toBe('the loss')
    await expect.poll(async () => (await get(urls[1] ?? '', 'balance')).text).toBe('5')
    // A node of the old cluster tries to join the new one.
    const oldMember = sandbox.start('mislaid', ['--seed', (await joined[0]?.listening()) ?? ''])
    expect(await oldMember.exited()).toBe(2)
  },
  TEST_MS_MAX
)

test(
  'recovery requires --accept-data-loss if a partition has no replica',
  async () => {
    const bootstrapArgs = ['--bootstrap', '--expect', '2', '--replicas', '1', '--partitions', '4']
    const half = sandbox.start('half', bootstrapArgs)
    const other = sandbox.start('other', ['--seed', await half.listening()])
    const urls = await Promise.all([half, other].map((node) => node.ready(READY_MS_MAX)))
    const keys = Array.from({ length: 20 }, (_, i) => `key-${i}`)
    for (const key of keys) expect((await put(urls[0] ?? '', key, 'value')).status).toBe(200)
    for (const node of [half, other]) {
      node.kill('SIGKILL')
      await node.exited()
    }
    const args = ['recover', '--data', join(sandbox.directory, 'half')]
    const refused = await runCommand(args)
    const message = expect.stringMatching(
      /Empty, this disk has no replica of the partition: \d.*--accept-data-loss/s
    )
    expect([refused.code, refused.stdout.toString()]).toEqual([1, message])
    const otherId = (await other.listening()).split('/p2p/')[1]
    expect(`${refused.stdout}`).toMatch(new RegExp(`${otherId} +/ip4/\\S+ +2 +0`))
    const withDisk = (name: string) =>
      runCommand(args.toSpliced(1, 0, '--data', join(sandbox.directory, name), '--dry-run'))
    const both = await withDisk('other')
    expect([both.code, `${both.stdout}`]).toEqual([0, expect.stringMatching(/other +yes +2/)])
    expect((await runCommand([...args, ...args.slice(1), '--accept-data-loss'])).code).toBe(0)
    expect(`${(await withDisk('other')).stderr}`).toContain('other cannot be used: it belongs to')
    const url = await sandbox.start('half', []).ready(READY_MS_MAX)
    const left = await countExisting(url, keys)
    expect([left > 0, left < keys.length]).toEqual([true, true])
    for (const key of keys) expect((await put(url, key, 'new')).status).toBe(200)
  },
  TEST_MS_MAX
)

/** Returns Node.js arguments that kill the process after `count` renames. */
function killedAfter(count: number): readonly string[] {
  const lines = [
    "import fs from 'node:fs'",
    'const rename = fs.renameSync',
    `let left = ${count}`,
    'fs.renameSync = (...names) => {',
    '  rename(...names)',
    "  if (--left === 0) process.kill(process.pid, 'SIGKILL')",
    '}'
  ]
  return ['--import', `data:text/javascript,${encodeURIComponent(lines.join('\n'))}`]
}

test(
  'a recovery that was killed at any step can be run again',
  async () => {
    const [original, copy] = ['alone', 'copy'].map((name) => join(sandbox.directory, name)) as [
      string,
      string
    ]
    const alone = sandbox.start('alone', ['--bootstrap', '--partitions', '2'])
    expect((await put(await alone.ready(READY_MS_MAX), 'key', 'value')).status).toBe(200)
    alone.kill('SIGKILL')
    await alone.exited()
    const args = ['recover', '--data', copy, '--json']
    let partialRecoveries = 0
    for (let count = 1; ; count++) {
      cpSync(original, copy, { recursive: true })
      const killed = await runCommand(args, { execArguments: killedAfter(count) })
      if (killed.code === 0) break
      expect(killed.code).toBe('SIGKILL')
      if (!existsSync(join(copy, 'log'))) {
        partialRecoveries++
        const start = await runCommand(['start', '--data', copy])
        expect([start.code, start.stderr]).toEqual([
          2,
          expect.stringContaining('recover on it again')
        ])
      }
      const again = await runCommand(args)
      expect(again.code).toBe(0)
      expect(JSON.parse(again.stdout.toString())).toMatchObject({ recovered: true })
      const names = readdirSync(copy).sort()
      expect(names).toEqual([...readdirSync(original), 'before-recovery-1'].sort())
      rmSync(copy, { recursive: true })
    }
    expect(partialRecoveries).toBeGreaterThan(2)
    const node = sandbox.start('copy', [])
    expect((await get(await node.ready(READY_MS_MAX), 'key')).text).toBe('value')
  },
  TEST_MS_MAX
)
