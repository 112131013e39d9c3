import { setTimeout as wait } from 'node:timers/promises'
import { connect } from 'keymesh'
import { defineTable, openTables, type Tables } from 'keymesh/tables'
import { issueToken } from 'keymesh/tokens'
import { z } from 'zod'
import { ProcessCluster } from '../../cluster/process-cluster.ts'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { openProxy } from '../links/proxy.ts'
import { NODES_FLAG, PARTITIONS_FLAG, readNumberFlags } from '../rig/flags.ts'
import { markdown } from '../rig/markdown.ts'

// `npm run bench -- tables:trips` times the steps of a visitor's page through a proxy that delays
// its WebSocket.

const ROWS = 1_000
const INSERTED_AT_ONCE = 200
/** Each node learns of a new user within a few ticks. */
const POLICY_SPREAD_MS = 1_000
/** Each time includes CPU time. One more round trip exceeds this, except for the 1,000 rows. */
const TOLERANCE = 1.15
const TARGETS = {
  'connect, open two tables, and the first 20 rows by index': 6,
  'an update reaches a live query': 1,
  '1,000 rows by key': 5,
  '1,000 rows by index': 8,
  'count 1,000 rows by index': 3
}

const flags = readNumberFlags('tables:trips', {
  delay: { default: 200, about: 'the round trip of the link, in ms' },
  bytes: { default: 100, about: 'the length of the text in each row' },
  rounds: { default: 5, about: 'visits, of which the median counts' },
  nodes: NODES_FLAG,
  partitions: PARTITIONS_FLAG
})

const tasks = defineTable({
  schema: z.object({ team: z.string(), id: z.number(), rank: z.number(), text: z.string() }),
  key: ['team', 'id'],
  shardBy: 'team',
  indexes: { byRank: ['team', 'rank'] }
})
const TABLES = { tasks, archive: tasks }
const where = { team: 'red' }

/** Returns the round trips of the steps, in the order of TARGETS. */
async function visit(db: Tables<typeof TABLES>, seeds: string, token: string): Promise<number[]> {
  const trips: number[] = []
  let began = performance.now()
  const endStep = async (rows: number, expected: number): Promise<void> => {
    if (rows !== expected) throw new Error(`a step has ${rows} rows instead of ${expected}`)
    trips.push((performance.now() - began) / flags.delay)
    // A query reads the positions of its feed after its first result, which would delay the next.
    await wait(2 * flags.delay)
    began = performance.now()
  }
  await using kv = await connect({ seeds, token })
  const page = await openTables(kv, TABLES, { lazy: true })
  const first = page.tasks.live({ where, orderBy: 'rank', limit: 20 })
  await endStep((await first.next()).value.length, 20)
  await db.tasks.update({ ...where, id: ROWS - 1 }, (row) => ({ ...row, rank: row.rank - 1 }))
  await endStep((await first.next()).value.length, 20)
  await first.return?.()
  for (const orderBy of ['id', 'rank'] as const) {
    const all = page.tasks.live({ where, orderBy })
    await endStep((await all.next()).value.length, ROWS)
    await all.return?.()
  }
  await endStep(await page.tasks.count({ where: { ...where, rank: { lte: 0 } } }), ROWS)
  return trips
}

async function run(sandbox: Sandbox): Promise<number> {
  const { nodes, partitions, delay, bytes, rounds } = flags
  const args = ['--client-listen', '127.0.0.1:0']
  const cluster = await new ProcessCluster(sandbox, { nodes, partitions, args }).start()
  await cluster.run('role', 'add', 'web', '--read', 'tables/')
  const issuer = (await cluster.run('user', 'add', 'web', '--role', 'web', '--issuer')).trim()
  await wait(POLICY_SPREAD_MS)
  await using kv = await connect({ seeds: cluster.seeds, timeout: 30_000 })
  const db = await openTables(kv, TABLES)
  const text = 'x'.repeat(bytes)
  const rows = Array.from({ length: ROWS }, (_, id) => ({ ...where, id, rank: -id, text }))
  while (rows.length > 0) await db.tasks.insertMany(rows.splice(0, INSERTED_AT_ONCE))
  const read = [...(await db.tasks.grant(where)), ...(await db.archive.grant(where))]
  const token = await issueToken(issuer, { subject: 'ada', read })
  const visits: number[][] = []
  for (let round = 0; round < rounds; round++) {
    const { port } = new URL(cluster.urls[round % nodes] ?? '')
    const near = await openProxy(Number(port), () => ({ roundTripMs: delay, mbitPerSecond: 1_000 }))
    visits.push(await visit(db, `ws://127.0.0.1:${near}`, token))
  }
  const steps = Object.entries(TARGETS).map(([step, target], i) => {
    const sorted = visits.map((trips) => trips[i] as number).sort((a, b) => a - b)
    return { step, target, trips: sorted[rounds >> 1] as number }
  })
  const lines = steps.map(({ step, trips, target }) => [step, trips.toFixed(1), `${target}`])
  console.log(markdown(['step', 'time in round trips', 'target'], lines))
  return steps.every(({ trips, target }) => trips <= target * TOLERANCE) ? 0 : 1
}

await runInSandbox(run, flags.dir)
