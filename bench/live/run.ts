import { setTimeout as wait } from 'node:timers/promises'
import { connect, type KeyMesh } from 'keymesh'
import { defineTable, openTables, type Tables } from 'keymesh/tables'
import { issueToken } from 'keymesh/tokens'
import { z } from 'zod'
import { ProcessCluster } from '../../cluster/process-cluster.ts'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { cpuMicros } from '../rig/cpu.ts'
import { NODES_FLAG, PARTITIONS_FLAG, readNumberFlags, secondsFlag } from '../rig/flags.ts'
import { atMost, isMet, verdictTable } from '../rig/verdicts.ts'

// `npm run bench -- live`: each visitor has its own token and WebSocket, and follows its own row. A
// backend writes to them in turn at a fixed rate, so each write changes one result.

const COST_RATIO_MAX = 2
const OPENING_AT_ONCE = 20
const POLL_MS = 10
const TIMEOUT_MS = 30_000
/** Each node learns of a new user within a few ticks. */
const POLICY_SPREAD_MS = 1_000

const flags = readNumberFlags('live', {
  few: { default: 20, about: 'live queries in the first measurement' },
  many: { default: 2_000, about: 'live queries in the second' },
  rate: { default: 200, about: 'writes per second' },
  consistent: { default: 0, min: 0, about: '1 for consistent live queries' },
  seconds: secondsFlag(20),
  nodes: { ...NODES_FLAG, default: 1 },
  partitions: PARTITIONS_FLAG
})

const notes = defineTable({
  schema: z.object({ owner: z.string(), id: z.number(), version: z.number() }),
  key: ['owner', 'id'],
  shardBy: 'owner'
})

interface Page {
  readonly kv: KeyMesh
  written: number
  shown: number
}

interface Shop {
  readonly cluster: ProcessCluster
  readonly seeds: readonly string[]
  readonly token: string
  readonly db: Tables<{ notes: typeof notes }>
  /** By owner. */
  readonly pages: Page[]
}

async function run(sandbox: Sandbox): Promise<number> {
  const { nodes, partitions, few, many } = flags
  const args = ['--client-listen', '127.0.0.1:0']
  const cluster = await new ProcessCluster(sandbox, { nodes, partitions, args }).start()
  await cluster.run('role', 'add', 'shop', '--read', 'tables/', '--write', 'tables/')
  const token = (await cluster.run('user', 'add', 'shop', '--role', 'shop', '--issuer')).trim()
  await wait(POLICY_SPREAD_MS)
  const seeds = cluster.urls.map((url) => `ws://${new URL(url).host}`)
  const kv = await connect({ seeds, token, timeout: TIMEOUT_MS })
  const shop: Shop = { cluster, seeds, token, db: await openTables(kv, { notes }), pages: [] }
  const [base, loaded] = [await measure(shop, few), await measure(shop, many)]
  const verdicts = [
    atMost(
      `cost of a write, ${many} live queries against ${few}`,
      loaded / base,
      COST_RATIO_MAX,
      'times'
    )
  ]
  console.log(verdictTable(verdicts))
  await Promise.all([kv.close(), ...shop.pages.map((page) => page.kv.close())])
  await cluster.stop()
  return verdicts.every(isMet) ? 0 : 1
}

/** Returns the CPU time per write in microseconds, which includes that of idle polls. */
async function measure(shop: Shop, queries: number): Promise<number> {
  const { pages, cluster } = shop
  while (pages.length < queries) {
    const length = Math.min(OPENING_AT_ONCE, queries - pages.length)
    pages.push(
      ...(await Promise.all(Array.from({ length }, (_, i) => openPage(shop, pages.length + i))))
    )
  }
  const used = (): number =>
    cluster.pids.reduce((sum, pid) => sum + (cpuMicros(pid) ?? Number.NaN), 0) / flags.nodes
  // The first round warms the nodes up.
  await write(shop)
  const start = used()
  const writes = await write(shop)
  const end = used()
  await wait(500 * flags.seconds)
  const [perWrite, idleMs] = [(end - start) / writes, (used() - end) / (500 * flags.seconds)]
  console.log(
    `${queries} live queries: a node uses ${Math.round(perWrite)} µs of CPU per write, and ` +
      `${Math.round(idleMs)} ms per second without writes`
  )
  return perWrite
}

async function openPage({ db, seeds, token: issuerToken }: Shop, number: number): Promise<Page> {
  const owner = `${number}`
  const read = await db.notes.grant({ owner })
  const token = await issueToken(issuerToken, { subject: owner, read })
  const kv = await connect({
    seeds: seeds[number % seeds.length] ?? '',
    token,
    timeout: TIMEOUT_MS
  })
  const own = await openTables(kv, { notes }, { lazy: true })
  const live = own.notes.live({ where: { owner } }, { consistent: flags.consistent > 0 })
  const page = { kv, written: 0, shown: 0 }
  const follow = async (): Promise<void> => {
    for await (const [row] of live) page.shown = row?.version ?? 0
  }
  await live.next()
  void follow()
  return page
}

/** Returns the number of writes, once all pages show them. */
async function write({ db, pages }: Shop): Promise<number> {
  const start = performance.now()
  const writes: Promise<unknown>[] = []
  for (let i = 0; i < flags.rate * flags.seconds; i++) {
    const delayMs = start + (1_000 * i) / flags.rate - performance.now()
    if (delayMs > 0) await wait(delayMs)
    const owner = i % pages.length
    // The writes of one row must not overtake each other.
    await writes[i - pages.length]
    writes.push(
      db.notes.upsert({ owner: `${owner}`, id: 1, version: ++(pages[owner] as Page).written })
    )
  }
  await Promise.all(writes)
  const deadline = performance.now() + TIMEOUT_MS
  while (pages.some(({ written, shown }) => written !== shown)) {
    if (performance.now() > deadline) throw new Error('a live query has missed a write')
    await wait(POLL_MS)
  }
  return writes.length
}

await runInSandbox(run, flags.dir)
