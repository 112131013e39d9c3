import type { KeyMesh } from 'keymesh'
import { defineTable, openTables } from 'keymesh/tables'
import { z } from 'zod'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { digits, whole } from '../rig/figures.ts'
import { readNumberFlags, secondsFlag } from '../rig/flags.ts'
import { clientModule, startKeyMesh } from '../rig/keymesh.ts'
import { Latencies } from '../rig/latencies.ts'
import { machineLine, machineOf } from '../rig/machine.ts'
import { markdown } from '../rig/markdown.ts'
import { repeatFor } from '../rig/repeat.ts'

// `npm run bench -- tables [--seconds 4]` measures table calls on three local nodes, and the
// latency of small puts that a second client sends meanwhile.

const CUSTOMERS = 100
/** The rows that exist before the first measurement, and that reads and updates use. */
const ROWS = 10_000
const PAGE = 20
const PUT_PAUSE_MS = 10
const WARM_UP_MS = 1_000

const flags = readNumberFlags('tables', { seconds: secondsFlag(4) })

const schema = z.object({
  customer: z.string(),
  id: z.number(),
  status: z.string(),
  total: z.number(),
  invoice: z.string()
})
const shape = { schema, key: ['customer', 'id'], shardBy: 'customer' } as const
const indexes = { byStatus: ['status', 'id'], byTotal: ['total'] } as const
const TABLES = {
  orders: defineTable({ ...shape, indexes }),
  invoices: defineTable({
    ...shape,
    indexes: { ...indexes, byInvoice: { on: 'invoice', unique: true } }
  })
}

/** Runs a load, and resolves with the number of rows that it wrote or read. */
type Load = (ms: number) => Promise<number>

const keyOf = (id: number) => ({ customer: `customer-${id % CUSTOMERS}`, id })

const rowOf = (id: number) => ({
  ...keyOf(id),
  status: `status-${id % 3}`,
  total: (id * 7_919) % 10_000,
  invoice: `invoice-${id}`
})

/** `call` gets a new number each time, and resolves with a page or a single row. */
function repeat(callers: number, call: (n: number) => Promise<object | undefined>): Load {
  let n = 0
  return async (ms) => {
    let rows = 0
    await repeatFor(ms, callers, async () => {
      const result = await call(n++)
      if (result === undefined) throw new Error('a row is missing')
      rows += 'rows' in result ? (result.rows as unknown[]).length : 1
    })
    return rows
  }
}

async function prepareLoads(kv: KeyMesh): Promise<Record<string, Load>> {
  const { orders, invoices } = await openTables(kv, TABLES)
  const ids = Array.from({ length: ROWS }).keys()
  const fill = async (): Promise<void> => {
    for (const id of ids) await orders.insert(rowOf(id))
  }
  await Promise.all(Array.from({ length: 64 }, fill))
  const find = (where: (row: ReturnType<typeof rowOf>) => object): Load =>
    repeat(16, (n) => orders.find({ where: where(rowOf(n)), limit: PAGE }))
  return {
    none: (ms) => kv.runtime.sleep(ms).then(() => 0),
    '`insert`': repeat(64, (n) => orders.insert(rowOf(ROWS + n))),
    '`insert` with a unique index as well': repeat(64, (n) => invoices.insert(rowOf(n))),
    '`update` of an indexed column': repeat(64, (n) =>
      orders.update(keyOf(n % ROWS), { total: n })
    ),
    '`get`': repeat(64, (n) => orders.get(keyOf(n % ROWS))),
    '`find` by key, in one shard': find(({ customer }) => ({ customer })),
    '`find` by index, in all shards': find(({ status, id }) => ({
      status,
      id: { gte: id % 5_000 }
    }))
  }
}

async function measure(other: KeyMesh, run: () => Promise<number>): Promise<string[]> {
  const puts = new Latencies()
  const began = performance.now()
  let ms: number | undefined
  const put = async (): Promise<void> => {
    while (ms === undefined) {
      const sent = performance.now()
      await other.put(`small:${puts.count}`, 'value')
      puts.record(performance.now() - sent)
      await other.runtime.sleep(PUT_PAUSE_MS)
    }
  }
  const running = run().finally(() => {
    ms = performance.now() - began
  })
  const [rows] = await Promise.all([running, put()])
  return [whole((rows / (ms as number)) * 1_000), digits(puts.at(0.5)), digits(puts.at(0.99))]
}

async function measureWholeTable(kv: KeyMesh, other: KeyMesh): Promise<string[][]> {
  const orders = defineTable({ ...shape, indexes: { byInvoice: 'invoice' } })
  const db = await openTables(kv, { orders }, { migrate: false })
  let rows = 0
  const scan = async (): Promise<number> => {
    for await (const _ of db.orders.scan()) rows++
    return rows
  }
  return [
    ['`scan` of the table', ...(await measure(other, scan))],
    ['building an index', ...(await measure(other, () => db.orders.migrate().then(() => rows)))]
  ]
}

async function main(sandbox: Sandbox): Promise<number> {
  const ms = flags.seconds * 1_000
  console.log(`${machineLine(await machineOf(sandbox.directory))}\n`)
  const { seeds } = await startKeyMesh(sandbox, 3, 64)
  const { connect } = await clientModule()
  const options = { seeds, timeout: 30_000 }
  const [kv, other] = await Promise.all([connect(options), connect(options)])
  try {
    const lines: string[][] = []
    for (const [name, load] of Object.entries(await prepareLoads(kv))) {
      await measure(other, () => load(WARM_UP_MS))
      lines.push([name, ...(await measure(other, () => load(ms)))])
    }
    lines.push(...(await measureWholeTable(kv, other)))
    console.log(markdown(['load', 'rows/s', 'small put, median ms', 'p99 ms'], lines))
    return 0
  } finally {
    await Promise.all([kv.close(), other.close()])
  }
}

await runInSandbox(main, flags.dir)
