import { ok } from 'node:assert/strict'
import { once } from 'node:events'
import { mkdirSync, writeFileSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { setTimeout as pause } from 'node:timers/promises'
import type { ProcessCluster } from '../../../cluster/process-cluster.ts'
import { loadHash } from '../../../src/base/protocol/keys/partitioning.ts'
import { PROTOCOL_VERSION } from '../../../src/base/protocol/links/handshake.ts'
import type * as ClientModule from '../../../src/client/index.ts'
import { spawnCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import { CURRENT_BUILD } from '../../support/processes/released.ts'
import {
  ACCOUNTS,
  CLUSTER,
  type Expected,
  fixtureOf,
  keysOfOrder,
  NODES,
  pack
} from './fixtures.ts'
import { replay } from './replay.ts'
import { withSampleData } from './sample-data.ts'

// Writes the fixtures of this checkout's version. Run it once per release, after `npm run build`.

const [version, build] = [PROTOCOL_VERSION, CURRENT_BUILD]
const CALLERS = 12
/** The orders before a node is frozen, and those that it then misses. */
const ORDERS = 20

/** Starts `backup --follow`. `reach` resolves once the archive has all changes so far. */
function startArchive(program: string, seed: string) {
  const flags = ['--follow', '--json', '--with-users', '--seed', seed]
  const child = spawnCommand(['backup', ...flags, fixtureOf(version, 'archive')], { program })
  ok(child.stdout)
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]()
  const closed = once(child, 'close')
  return {
    async reach(): Promise<void> {
      for (const now = Date.now(); ;) {
        const line = await lines.next()
        ok(!line.done, 'the archive has ended')
        const event = JSON.parse(line.value)
        if (event.type === 'archived' && Date.parse(event.time) > now) return
      }
    },
    async stop(): Promise<void> {
      child.kill('SIGTERM')
      await closed
    }
  }
}

async function writeBackups(): Promise<void> {
  await using sandbox = new NodeSandbox()
  const options = { ...CLUSTER, nodes: 1, logs: 2, program: build.programUrl }
  const cluster = await sandbox.cluster(options).start()
  const full = fixtureOf(version, 'full.backup')
  await withSampleData(build, cluster.nodes[0], async (data) => {
    writeFileSync(fixtureOf(version, 'sample-token.txt'), await data.write())
    await data.run('backup', '--with-users', full)
    await data.run('cluster', 'set', 'history', '1h')
    const archive = startArchive(build.program, cluster.seeds.join())
    try {
      await archive.reach()
      await data.change()
      await archive.reach()
    } finally {
      await archive.stop()
    }
    await data.run('backup', '--since', full, fixtureOf(version, 'increment.backup'))
  })
}

function post(url: string, body: object, headers = {}): Promise<Response> {
  const json = { 'content-type': 'application/json', ...headers }
  return fetch(url, { method: 'POST', body: JSON.stringify(body), headers: json })
}

/** A shutdown flushes the first writes to the store. The later ones may be only in the log. */
async function writeSamples(cluster: ProcessCluster) {
  await cluster.run('cluster', 'set', 'history', '1h')
  const { token, history } = await withSampleData(build, cluster.nodes[0], async (data) => {
    const token = await data.write()
    await data.writeJobs()
    await data.awaitKeyIndex()
    return {
      token,
      history: { tokens: await data.takeTokens(), cursors: await data.takeCursors() }
    }
  })
  await cluster.stop()
  await cluster.restartExited()
  // A client would release its lock when it closes.
  const grant = await post(`${cluster.urls[0]}/v1/locks/lock`, { ttl: 600_000 })
  const { token: lockToken } = (await grant.json()) as { readonly token: number }
  const { revision } = await withSampleData(build, cluster.nodes[0], async (data) => {
    await data.change()
    return await data.kv.put('lock', 'leased', { lease: { key: 'lock', token: lockToken } })
  })
  return { lockToken, sample: { token, leasedRevision: revision }, history }
}

/** Kills all nodes under transactions, after one has fallen behind. Returns the finished orders. */
async function killUnderLoad(cluster: ProcessCluster): Promise<number[]> {
  const { connect }: typeof ClientModule = await import(build.module('client/index.js'))
  await using kv = await connect({ seeds: cluster.seeds, timeout: READY_MS_MAX })
  await kv.batch(ACCOUNTS.map((put) => ({ put, value: 0 })))
  const killed = new AbortController()
  const orders: number[] = []
  let next = 0
  const order = async (id = next++): Promise<void> => {
    const ops = keysOfOrder(id).map((put) => ({ put, value: 'paid' }))
    const headers = id % 2 === 0 ? { 'idempotency-key': `order-${id}` } : {}
    if ((await post(`${cluster.urls[0]}/v1/txn`, { ops }, headers)).ok) orders.push(id)
  }
  const transfer = (from = ACCOUNTS[next % ACCOUNTS.length]) =>
    kv.transaction(
      async (tx) => {
        const balances = await Promise.all(ACCOUNTS.map((key) => tx.get<number>(key)))
        for (const [i, key] of ACCOUNTS.entries())
          tx.put(key, (balances[i] ?? 0) + (key === from ? 1 - ACCOUNTS.length : 1))
      },
      { signal: killed.signal }
    )
  const callers = Array.from({ length: CALLERS }, async (_, i) => {
    while (!killed.signal.aborted) await Promise.allSettled([i % 2 === 0 ? order() : transfer()])
  })
  while (orders.length < ORDERS) await pause(1)
  cluster.nodes[2]?.kill('SIGSTOP')
  while (orders.length < 2 * ORDERS) await pause(1)
  const exits = cluster.nodes.map((_, i) => cluster.kill(i))
  killed.abort()
  await Promise.all([...exits, ...callers])
  return orders.sort((a, b) => a - b)
}

async function writeKilledCluster(): Promise<void> {
  await using sandbox = new NodeSandbox()
  // The nodes will dial their old addresses in every test, and must not find anybody else there.
  const options = { ...CLUSTER, logs: 2, host: '127.0.0.86', program: build.programUrl }
  const cluster = await sandbox.cluster(options).start()
  const samples = await writeSamples(cluster)
  const orders = await killUnderLoad(cluster)
  const killedAt = Date.now()
  pack(fixtureOf(version, 'cluster.tar.zst'), sandbox.directory, NODES)
  await loadHash()
  const replays = await Promise.all(cluster.directories.map(replay))
  const isMidCommit = replays.some(
    ({ unfinished }) => unfinished.committed + unfinished.aborted > 0
  )
  ok(isMidCommit, 'no transaction was in progress; run this again')
  const expected: Expected = { killedAt, orders, ...samples, replays }
  writeFileSync(fixtureOf(version, 'expected.json'), `${JSON.stringify(expected, null, 2)}\n`)
}

mkdirSync(fixtureOf(version, ''), { recursive: true })
await writeKilledCluster()
await writeBackups()
