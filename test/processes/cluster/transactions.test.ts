import { fileURLToPath } from 'node:url'
import { afterAll, beforeAll, expect, test } from 'vitest'
import type { ProcessCluster } from '../../../cluster/process-cluster.ts'
import { longTest } from '../../long-test.ts'
import { scaled } from '../../scale.ts'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'

// Tests transactions over HTTP and the command line on a three-node cluster. With three logs,
// some commit in one entry and the others in two phases.

const ACCOUNTS = Array.from({ length: 12 }, (_, i) => `account:${i}`)
const START = 100
const WORKERS = 6
const TRANSFERS = scaled(15, 40)
const TEST_MS_MAX = 120_000

const sandbox = new NodeSandbox()
let cluster: ProcessCluster

beforeAll(async () => {
  cluster = await sandbox.cluster({ partitions: 8, logs: 3 }).start()
}, TEST_MS_MAX)
afterAll(() => sandbox[Symbol.asyncDispose]())

interface TransactionResponse {
  readonly status: number
  readonly session: string | null
  readonly json: {
    readonly id?: string | null
    readonly committed?: boolean
    readonly failed?: readonly number[]
    readonly results?: readonly OperationResult[]
    readonly state?: string
    readonly error?: { readonly code: string; readonly outcome: string; readonly id?: string }
  }
}

type OperationResult = { readonly value?: string | number; readonly revision?: number } | null

async function txn(node: number, json: unknown, timeoutMs = 20_000): Promise<TransactionResponse> {
  const url = `${cluster.urls[node]}/v1/txn?timeout=${timeoutMs}`
  return await readResponse(fetch(url, { method: 'POST', body: JSON.stringify(json) }))
}

async function readResponse(request: Promise<Response>): Promise<TransactionResponse> {
  const response = await request
  const json = (await response.json()) as TransactionResponse['json']
  return { status: response.status, session: response.headers.get('keymesh-session'), json }
}

async function balances(node: number): Promise<readonly number[]> {
  const ops = ACCOUNTS.map((get) => ({ get }))
  const { json } = await txn(node, { ops }, 60_000)
  return (json.results ?? []).map((one) => Number(one?.value))
}

const sum = (numbers: readonly number[]): number => numbers.reduce((a, b) => a + b, 0)

test('all writes of a transaction are visible through every node', async () => {
  const keys = ['a', 'b', 'c', 'd', 'e']
  const ops = keys.map((put, i) => ({ put, value: `v${i}` }))
  const written = await txn(0, { ops })
  expect(written).toMatchObject({ status: 200, json: { committed: true } })
  const revisions = (written.json.results ?? []).map((one) => one?.revision)
  for (const node of [0, 1, 2]) {
    const read = await txn(node, { ops: keys.map((get) => ({ get })) })
    expect(read.json.results).toEqual(
      keys.map((_, i) => ({ value: `v${i}`, revision: revisions[i] }))
    )
    const url = `${cluster.urls[node]}/v1/kv/e?consistency=session`
    const headers = { 'keymesh-session': written.session ?? '' }
    expect(await (await fetch(url, { headers })).text()).toBe('v4')
  }
})

test('a transaction with a failed condition or operation writes nothing', async () => {
  await txn(0, { ops: [{ put: 'x', value: '1' }, { delete: 'y' }] })
  const json = {
    if: [
      { key: 'x', value: '1' },
      { key: 'y', exists: true }
    ],
    ops: [{ put: 'x', value: '2' }, { increment: 'z' }],
    else: [{ get: 'x' }, { get: 'z' }]
  }
  const refused = await txn(1, json)
  expect(refused.json).toMatchObject({
    committed: false,
    failed: [1],
    results: [{ value: '1' }, null]
  })
  const number = await txn(2, {
    ops: [
      { put: 'y', value: '' },
      { increment: 'x', by: 0.5 }
    ]
  })
  expect(number).toMatchObject({ status: 400, json: { error: { code: 'invalid_argument' } } })
  const text = await txn(2, { ops: [{ put: 'y', value: '' }, { increment: 'a' }] })
  expect(text).toMatchObject({ status: 409, json: { error: { code: 'not_a_number' } } })
  expect((await txn(0, { ops: [{ get: 'y' }] })).json.results).toEqual([null])
})

interface Tally {
  /** The workers go on at least until this many transfers have committed. */
  wanted: number
  committed: number
  unknown: number
  readonly unknownIds: string[]
}

/** Runs transfers through the nodes in turn and counts the outcomes. */
async function runTransfers(worker: number, tally: Tally): Promise<void> {
  for (let i = 0; i < TRANSFERS || tally.committed < tally.wanted; i++) {
    const from = ACCOUNTS[(worker + i * 5) % ACCOUNTS.length] as string
    const to = ACCOUNTS[(worker + i * 7 + 1) % ACCOUNTS.length] as string
    if (from === to) continue
    try {
      const ops = [{ increment: from, by: -1 }, { increment: to, by: 1 }, { get: from }]
      const { status, json } = await txn((worker + i) % 3, {
        if: [{ key: from, exists: true }],
        ops
      })
      if (status === 200 && json.committed) tally.committed++
      if (json.error?.outcome === 'unknown') tally.unknown++
      if (json.error?.id !== undefined) tally.unknownIds.push(json.error.id)
    } catch {
      // The node is down. The check of the total covers both possible outcomes.
      tally.unknown++
    }
  }
}

test(
  'transfers preserve the total while a node is killed',
  async () => {
    await txn(0, { ops: ACCOUNTS.map((put) => ({ put, value: String(START) })) }, 60_000)
    const tally: Tally = {
      wanted: Number.POSITIVE_INFINITY,
      committed: 0,
      unknown: 0,
      unknownIds: []
    }
    const workers = Array.from({ length: WORKERS }, (_, i) => runTransfers(i, tally))
    await expect.poll(() => tally.committed, { timeout: 60_000 }).toBeGreaterThan(WORKERS)
    await cluster.kill(1)
    tally.wanted = tally.committed + 2 * WORKERS
    await Promise.all(workers)
    expect(sum(await balances(0))).toBe(ACCOUNTS.length * START)
    await cluster.restart(1)
    for (const node of [0, 1, 2]) {
      expect(sum(await balances(node))).toBe(ACCOUNTS.length * START)
    }
    for (const id of tally.unknownIds) {
      const { status, json } = await readResponse(
        fetch(`${cluster.urls[2]}/v1/txn/${id}?timeout=20000`)
      )
      expect([status, json.id]).toEqual([200, id])
      expect(['committed', 'aborted', 'unknown']).toContain(json.state)
    }
  },
  TEST_MS_MAX
)

longTest('`keymesh txn` runs transactions from standard input', async () => {
  const seed = (await cluster.nodes[0]?.listening()) ?? ''
  const keymesh = async (args: readonly string[], stdin: string | Uint8Array) => {
    const environment = { KEYMESH_SEED: seed, KEYMESH_TIMEOUT: '60s' }
    const { code, stdout, stderr } = await runCommand(args, { stdin, environment })
    return { code, stdout: stdout.toString(), stderr }
  }
  const seat = "if seat absent\nput seat 'Ada L.' ttl 15m\nincrement sold\nelse\nget seat\n"
  const first = await keymesh(['txn'], seat)
  expect(first).toMatchObject({ code: 0, stderr: '' })
  expect(first.stdout).toMatch(/^committed as [0-9a-f]{32}-\d+-\d+\nOPERATION .*\nput +seat .*\n/)
  const second = await keymesh(['txn', '-', '--json'], seat)
  expect(second).toMatchObject({ code: 1, stderr: '' })
  expect(JSON.parse(second.stdout)).toMatchObject({
    committed: false,
    failed: [0],
    results: [{ value: 'Ada L.', expiresIn: expect.any(Number) }]
  })
  const json = await keymesh(['txn', '--json'], '{"ops":[{"get":"sold"},{"get":"none"}]}')
  expect(JSON.parse(json.stdout)).toMatchObject({ id: null, results: [{ value: '1' }, null] })

  const wrong: readonly (readonly [args: string[], stdin: string, stderr: RegExp])[] = [
    [
      ['txn'],
      'get a b',
      /^keymesh: line 1: unexpected word "b"; quote keys and values that contain spaces\n$/
    ],
    [['txn'], '', /^keymesh: the transaction is empty; .*\(invalid_argument\)\n$/],
    [['txn', '/nowhere/file'], '', /^keymesh: cannot read \/nowhere\/file: .*\n$/],
    [['txn', '--id', 'x'], '', /^keymesh: --id: "x" is not a transaction id\n$/],
    [['txn', 'f', '--id', 'x'], '', /^keymesh: FILE and --id cannot be combined\n$/]
  ]
  for (const [args, stdin, stderr] of wrong) {
    expect(await keymesh(args, stdin)).toEqual({
      code: 2,
      stdout: '',
      stderr: expect.stringMatching(stderr)
    })
  }
  const unknownId = `${'0'.repeat(32)}-1-1`
  expect(await keymesh(['txn', '--id', unknownId, '--json'], '')).toEqual({
    code: 4,
    stdout: `{"id":"${unknownId}","state":"unknown"}\n`,
    stderr: ''
  })
  expect(await keymesh(['txn'], 'increment seat')).toMatchObject({
    code: 1,
    stderr: expect.stringMatching(/\(not_a_number\)\n$/)
  })
})

test.each([
  ['unhandledRejection', 0, 'handled by 1\nno account nobody; 1 left\n'],
  ['uncaughtException', 0, 'handled by 0\nno account nobody; 0 left\n'],
  ['', 1, '']
])(
  'a task that throws without an await commits nothing, with the handler "%s"',
  async (event, code, output) => {
    const program = fileURLToPath(new URL('./forgetful-payer.ts', import.meta.url))
    const seeds = await Promise.all(cluster.nodes.map((node) => node.listening()))
    const run = await runCommand([seeds.join(','), event], { program })
    expect([run.code, run.stdout.toString()], run.stderr).toEqual([code, output])
    expect((await fetch(`${cluster.urls[0]}/v1/kv/forgetful`)).status).toBe(404)
  }
)
