import { type ConnectOptions, connect, hold, KeyMeshError, lockAll, mirror, msgpack } from 'keymesh'
import { queue } from 'keymesh/queue'
import { defineTable, openTables } from 'keymesh/tables'
import { z } from 'zod'

// Runs on Bun, Deno, workerd and in Chromium, so it may use only what they all have.

export { connect }

type Client = Awaited<ReturnType<typeof connect>>

/** What `useClient` returns. */
export const EXPECTED = {
  sizes: [0, 1_199, 1_200, 70_000, 1_000_000],
  conflict: 'conflict',
  balances: [70, 30],
  scanned: 300,
  session: 70,
  packed: { at: 1.5, name: 'Zoë' },
  redis: 'absent',
  locked: 'locked',
  mirrored: 'new',
  leader: 'me',
  job: 7,
  rows: [{ id: 1, city: 'Oslo' }]
}

/** Uses each part of the client on the keys below `prefix`, and closes it. */
export async function useClient(options: ConnectOptions, prefix: string): Promise<typeof EXPECTED> {
  await using client = await connect({ ...options, timeout: 30_000 })
  const kv = client.namespace(prefix)
  const redis = (await client.redis(0).get(`${prefix}é`)) ?? 'absent'
  const results = { ...(await useKeys(kv)), ...(await useLocks(kv)), ...(await useLayers(kv)) }
  return { ...results, redis } as typeof EXPECTED
}

const codeOf = (error: unknown): unknown => (error instanceof KeyMeshError ? error.code : error)

async function useKeys(kv: Client) {
  const sizes: unknown[] = []
  for (const size of EXPECTED.sizes) {
    await kv.put('value', 'x'.repeat(size))
    sizes.push((await kv.get<string>('value'))?.length)
  }
  const conflict = await kv.put('value', 1, { ifRevision: 0 }).catch(codeOf)
  await kv.put('a', 100)
  await kv.transaction(async (tx) => {
    tx.put('a', ((await tx.get<number>('a')) ?? 0) - 30)
    tx.put('b', 30)
  })
  await Promise.all(Array.from({ length: 300 }, (_, i) => kv.put(`many/${i}`, i)))
  let scanned = 0
  for await (const _ of kv.scan({ prefix: 'many/' })) scanned++
  const session = await kv.get('a', { consistency: 'session' })
  const packed = msgpack().decode(msgpack().encode(EXPECTED.packed))
  return { sizes, conflict, balances: await kv.getMany(['a', 'b']), scanned, session, packed }
}

async function useLocks(kv: Client) {
  await using lock = await kv.lock('lock')
  await using both = await lockAll(kv, ['left', 'right'])
  const locked = await kv.lock('lock', { wait: 0 }).catch(codeOf)
  await using config = await mirror(kv, { prefix: 'config/' })
  const changes = config.changes()
  const changed = changes.next()
  await kv.put('config/mode', 'new', { fence: lock, signal: both.signal })
  await changed
  let leader: unknown
  await hold(kv, 'leader', { value: 'me' }, async () => {
    leader = await kv.get('leader')
  })
  return { locked, mirrored: config.get('config/mode'), leader }
}

async function useLayers(kv: Client) {
  const jobs = queue<number>(kv, 'jobs')
  await kv.transaction(async (tx) => jobs.add(tx, 7))
  const stop = new AbortController()
  let job: unknown
  await jobs.work({ signal: stop.signal }, ({ value }) => {
    job = value
    stop.abort()
  })
  const schema = z.object({ id: z.number(), city: z.string() })
  const users = defineTable({ schema, key: ['id'], indexes: { byCity: ['city'] } })
  const db = await openTables(kv, { users })
  await db.users.upsert({ id: 1, city: 'Oslo' })
  return { job, rows: (await db.users.find({ where: { city: 'Oslo' } })).rows }
}

/**
 * Increments a counter and moves money under a lock, and watches the counter. Calls `disturb` while
 * calls are in flight.
 */
export async function useDuringFault(options: ConnectOptions, disturb: () => Promise<void>) {
  await using client = await connect({ ...options, timeout: 60_000 })
  const kv = client.namespace('ada/fault/')
  await using lock = await kv.lock('lock', { ttl: 60_000 })
  const watch = kv.watch({ prefix: 'count', initial: true })
  for (let event = await watch.next(); event.value.type !== 'synced';) event = await watch.next()
  const counted: number[] = []
  let transfers = 0
  let isDisturbed = false
  let end = Number.POSITIVE_INFINITY
  const work = async (): Promise<void> => {
    while (counted.length < end) {
      counted.push((await kv.increment('count')).value)
      await kv.batch([
        { increment: 'from', by: -1 },
        { increment: 'to', by: 1 }
      ])
      transfers++
      if (counted.length < 40 || isDisturbed) continue
      isDisturbed = true
      await disturb()
      end = counted.length + 40
    }
  }
  await Promise.all(Array.from({ length: 8 }, work))
  await kv.put('fenced', true, { fence: lock })
  const watched: unknown[] = []
  for await (const event of watch) {
    if (event.type === 'put') watched.push(event.value)
    if (watched.at(-1) === counted.length) break
  }
  return { counted, watched, transfers, balances: await kv.getMany(['from', 'to']) }
}
