import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { expect, onTestFinished, test } from 'vitest'
import { z } from 'zod'
import { hold, type KeyMesh, KeyMeshError, lockAll, mirror } from '../../../src/client/index.ts'
import { openFiles } from '../../../src/layers/files/index.ts'
import { queue } from '../../../src/layers/queue/index.ts'
import { defineTable, dropTable, openTables } from '../../../src/layers/tables/index.ts'
import { simulate } from '../../../src/testing/index.ts'
import { errorOf } from '../../support/simulation/program.ts'

type Call = () => unknown

const schema = z.object({ id: z.number(), name: z.string() })
const users = defineTable({
  schema,
  key: ['id'],
  indexes: { byName: { on: ['name'], unique: true } }
})
const ADA = { id: 1, name: 'Ada' }

async function applicationFunction(call: Call): Promise<void> {
  await call()
}

async function expectCallers(calls: readonly Call[]): Promise<void> {
  const errors = await Promise.all(calls.map((call) => errorOf(applicationFunction(call))))
  for (const [i, error] of errors.entries()) {
    const stack = error instanceof KeyMeshError ? error.stack : String(error)
    expect.soft(stack, String(calls[i])).toContain('applicationFunction')
  }
}

/** Calls that fail although the cluster is available. */
async function refusedCalls(kv: KeyMesh): Promise<Call[]> {
  const db = await openTables(kv, { users })
  await db.users.insert(ADA)
  await kv.put('text', 'x')
  await kv.lock('busy')
  const small = await mirror(kv, { prefix: 'large', maxBytes: 1 })
  const changes = small.changes()
  await kv.put('large', 1)
  await kv.runtime.sleep(1_000)
  const nested = Array.from({ length: 50 }).reduce((inner) => [inner], 1n)
  return [
    () => kv.put('text', 1, { ifRevision: 0 }),
    () => kv.put('text', 1, { fence: { key: 'free', token: 1 } }),
    () => kv.put('text', nested),
    () => kv.lock('busy', { wait: 0 }),
    () => kv.transaction(async (tx) => tx.increment('text')),
    () => kv.transaction(async (tx) => tx.check({ key: 'text', exists: false })),
    () => kv.transaction(() => kv.runtime.sleep(200), { timeout: 100 }),
    () => kv.watch({ from: 'no cursor' }).next(),
    () => hold(kv, 'busy', { limit: 0 }),
    () => changes.next(),
    () => db.users.insert(ADA),
    () => db.users.update({ id: 2 }, { name: 'Grace' }),
    () =>
      db.transaction((tx) =>
        expectCallers([() => tx.users.insert(ADA), () => tx.users.get({} as never)]).then(() =>
          tx.users.insert(ADA)
        )
      ),
    () => openTables(kv, { users: defineTable({ schema, key: ['name'] }) })
  ]
}

/** Calls that need the cluster. */
async function remoteCalls(kv: KeyMesh): Promise<Call[]> {
  const db = await openTables(kv, { users })
  const files = await openFiles(kv, { timeout: 1_000 })
  await files.write('file', new Uint8Array(100_000))
  const file = await files.open('file')
  const [lock, locks] = [await kv.lock('one'), await lockAll(kv, ['two', 'three'])]
  const [jobs, short] = [queue(kv, 'jobs'), { timeout: 1_000 }]
  return [
    () => kv.get('a'),
    () => kv.getMany(['a', 'b']),
    () => kv.put('a', 1),
    () => kv.batch([{ delete: 'a' }]),
    () => kv.transaction((tx) => tx.get('a'), short),
    () => kv.scan().next(),
    () => kv.count(),
    () => kv.clear({ prefix: 'a' }),
    () => kv.watch({}).next(),
    () => kv.lockStatus('a'),
    () => lock.release(),
    () => locks.release(),
    () => mirror(kv, { prefix: 'a', ...short }),
    () => jobs.counts(),
    () => jobs.deadLetters().next(),
    () => openTables(kv, { users }),
    () => dropTable(kv, 'users'),
    () => db.users.get({ id: 1 }),
    () => db.users.find({ where: { name: 'Ada' } }),
    () => db.users.count(),
    () => db.users.scan().next(),
    () => db.users.live().next(),
    () => db.users.upsert(ADA, short),
    () => db.users.rewrite(),
    () => files.write('other', 'text'),
    () => files.list().next(),
    () => files.delete('file'),
    () => file?.bytes()
  ]
}

test.each([false, true])('the stack of each error names its caller; traced: %s', async (traced) => {
  const listener = (): void => {}
  if (traced) subscribe('tracing:keymesh:call:start', listener)
  onTestFinished(() => void unsubscribe('tracing:keymesh:call:start', listener))
  await simulate({ seed: 1, nodes: 1, partitions: 2 }, async ({ clients: [kv], cluster }) => {
    await expectCallers(await refusedCalls(kv))
    const calls = await remoteCalls(kv)
    cluster.cut([kv])
    await expectCallers(calls)
    let inCallback: Promise<void> | undefined
    await errorOf(
      kv.transaction(
        (tx) => {
          inCallback = expectCallers([() => tx.get('a')])
          return inCallback
        },
        { timeout: 1_000 }
      )
    )
    await inCallback
  })
})

test("the application's own errors are not changed", async () => {
  await simulate({ seed: 1, nodes: 1, partitions: 1 }, async ({ clients: [kv] }) => {
    const own = new Error('sold out')
    const { stack } = own
    expect(await errorOf(kv.transaction(() => Promise.reject(own)))).toBe(own)
    expect(await errorOf(kv.get('a', { signal: AbortSignal.abort(own) }))).toBe(own)
    expect(own.stack).toBe(stack)
  })
})
