import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import type { NodeProcess } from '../../../cluster/nodes.ts'
import type { ProcessCluster } from '../../../cluster/process-cluster.ts'
import type * as ClientModule from '../../../src/client/index.ts'
import { longTest } from '../../long-test.ts'
import { scaled } from '../../scale.ts'
import { ClientLoad } from '../../support/processes/client-load.ts'
import { BIN, runCommand } from '../../support/processes/command.ts'
import { NodeSandbox, put, READY_MS_MAX } from '../../support/processes/harness.ts'
import {
  CURRENT_BUILD,
  LATEST_RELEASE,
  type Release,
  releasedBuild
} from '../../support/processes/released.ts'

// Runs nodes, data and clients of the released builds together with the current build.
// test/torture/updates.ts tests a complete rolling update, a rollback and the cluster upgrade.

const CURRENT = CURRENT_BUILD.module('client/index.js')

/** Allows for a busy machine. */
const LONG_TIMEOUT = ['--timeout', '60s']

const KEYS = scaled(40, 300)

const sandbox = new NodeSandbox()
afterAll(() => sandbox[Symbol.asyncDispose]())

async function request(url: string, line: string, body?: object): Promise<unknown> {
  const [method = '', path = ''] = line.split(' ')
  const json = body === undefined ? {} : { body: JSON.stringify(body) }
  const answer = await fetch(url + path, { method, ...json })
  return [answer.status, answer.headers.get('etag'), await answer.text()]
}

/** Reads a key with the msgpack codec. */
async function readCounter(member: NodeProcess, key: string): Promise<unknown> {
  const { connect, msgpack } = (await import(CURRENT)) as typeof ClientModule
  await using kv = await connect({ seeds: await member.listening() })
  return await kv.namespace('', { codec: msgpack() }).get(key)
}

/** Stores a value with Content-Encoding and returns the header that a read gets back. */
async function encodingOf(url: string): Promise<string | null> {
  const page = `${url}/v1/kv/page`
  const headers = { 'content-encoding': 'x-own' }
  expect((await fetch(page, { method: 'PUT', body: 'p', headers })).status).toBe(200)
  return (await fetch(page)).headers.get('content-encoding')
}

const isMissing = releasedBuild(2) === undefined

describe.skipIf(isMissing)('from the latest release', () => {
  // This code also runs when the suite is skipped.
  const released = releasedBuild(LATEST_RELEASE)
  const program = released?.program ?? ''
  const client = released?.module('client/index.js') ?? ''
  let cluster: ProcessCluster
  let load: ClientLoad

  beforeAll(async () => {
    cluster = await sandbox.cluster({ name: 'latest', partitions: 8, program }).start()
    load = await ClientLoad.start(client, cluster.seeds, scaled(150, 0))
  })
  afterAll(() => Promise.all(cluster.nodes.map((_, i) => cluster.kill(i))))

  test('one of three nodes is updated under load', async () => {
    await load.waitForCalls(100)
    await cluster.update(1, BIN)
    await load.waitForCalls(100)
    expect(load.failures).toEqual([])
  })

  test('an upgrade is rejected', async () => {
    const [seed = ''] = cluster.seeds
    const { code, stderr } = await runCommand([
      'cluster',
      'upgrade',
      '--seed',
      seed,
      ...LONG_TIMEOUT
    ])
    expect([code, stderr]).toEqual([1, expect.stringMatching(/runs version 7.*\(too_few_nodes\)/)])
  })

  longTest('the node is rolled back under load', async () => {
    await cluster.update(1, program)
    await load.waitForCalls(100)
    expect(load.failures).toEqual([])
  })

  test('no call failed and no acknowledged write was lost', async () => {
    await load.stop()
    expect(load.failures).toEqual([])
    const { seeds } = cluster
    expect(await load.lost(client, seeds)).toEqual([])
    expect(await load.lost(CURRENT, seeds)).toEqual([])
  })
})

test.skipIf(isMissing).each(scaled<Release[]>([2], [1, 2, 3, 4, 5, 6]))(
  'data of version %i is readable, and an upgrade locks out that build',
  async (version) => {
    const environment = { MEMBER_PROGRAM: releasedBuild(version)?.program ?? '' }
    const name = `single-${version}`
    const old = sandbox.start(name, ['--bootstrap', '--partitions', '4'], environment)
    const before = await old.ready(READY_MS_MAX)
    await Promise.all(Array.from({ length: KEYS }, (_, i) => put(before, `k${i}`, `v${i}`)))
    await request(before, 'POST /v1/kv/hits/increment', { by: 7 })
    await request(before, 'POST /v1/txn', {
      ops: [
        { put: 'a', value: '1' },
        { put: 'b', value: '2' }
      ]
    })
    await request(before, 'POST /v1/locks/held', { ttl: 600_000, owner: 'somebody' })
    const keys = [...Array.from({ length: KEYS }, (_, i) => `k${i}`), 'hits', 'a', 'b']
    const readAll = (url: string): Promise<unknown[]> =>
      Promise.all(keys.map((key) => request(url, `GET /v1/kv/${key}`)))
    const written = await readAll(before)
    expect(written).toEqual(keys.map(() => [200, expect.any(String), expect.any(String)]))
    old.kill('SIGKILL')
    await old.exited()

    const node = sandbox.start(name, [])
    const url = await node.ready(READY_MS_MAX)
    expect(await readAll(url)).toEqual(written)
    expect(await encodingOf(url)).toBe('x-own')
    // Version 1 does not mark counters, so msgpack decodes the ASCII digit 7.
    const counter = (): Promise<unknown> => readCounter(node, 'hits')
    expect(await counter()).toBe(version === 1 ? '7'.charCodeAt(0) : 7)
    expect(await request(url, 'GET /v1/locks/held')).toMatchObject([
      200,
      null,
      expect.stringContaining('"owner":"somebody"')
    ])
    expect(await request(url, 'POST /v1/cluster/upgrade')).toMatchObject([
      200,
      null,
      expect.stringContaining('"clusterVersion":8')
    ])
    expect(await readAll(url)).toEqual(written)
    await request(url, 'POST /v1/kv/hits/increment', { by: 1 })
    expect(await counter()).toBe(8)
    node.kill('SIGTERM')
    expect(await node.exited(), node.log).toBe(0)
    const downgraded = sandbox.start(name, [], environment)
    expect(await downgraded.exited(), downgraded.log).toBe(2)
    expect(downgraded.log).toMatch('written by a newer version')
  }
)
