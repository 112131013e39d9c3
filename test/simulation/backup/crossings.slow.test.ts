import { expect, test } from 'vitest'
import { z } from 'zod'
import { spawn } from '../../../src/base/platform/coroutine.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import { RemoteRedis } from '../../../src/client/redis/remote-call.ts'
import { openFiles } from '../../../src/layers/files/files.ts'
import { defineTable } from '../../../src/layers/tables/definition.ts'
import { openTables } from '../../../src/layers/tables/open-tables.ts'
import type { Simulation } from '../../../src/testing/api.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { HOUR_MS } from '../../support/backup/snapshot-fixture.ts'
import { LOG_COUNTS } from '../../support/simulation/program.ts'
import { type MomentOptions, momentOf, restoreToMoment } from './moment-fixture.ts'

// Goal: a restore to a moment reverts a part of a transaction only if it is asked to.

function scenario(name: string, run: (kv: KeyMesh, s: Simulation) => Promise<void>, logs = 1) {
  test(name, async () => {
    const options = { seed: 1, nodes: 1, partitions: 4, logs, history: HOUR_MS, timeout: 30_000 }
    await simulate(options, (s) => run(s.clients[0], s))
  })
}

const set = (kv: KeyMesh, value: number, ...keys: readonly string[]) =>
  kv.batch(keys.map((put) => ({ put, value })))

const expectRefusal = (kv: KeyMesh, options: MomentOptions, outside: string) =>
  expect(restoreToMoment(kv, options)).rejects.toMatchObject({
    code: 'conflict',
    message: expect.stringContaining(`and also "${outside}`)
  })

for (const logs of LOG_COUNTS) {
  const run = async (kv: KeyMesh): Promise<void> => {
    await set(kv, 0, 'in/a', 'out/a')
    const options = { at: await momentOf(kv), prefix: 'in/' }
    const names = [...'abcdef']
    await Promise.all([
      ...names.flatMap((name) => [kv.put(`in/${name}`, 1), kv.put(`out/${name}`, 1)]),
      ...names.flatMap((name) => [set(kv, 1, `in/${name}`, 'in/x'), set(kv, 1, `out/${name}`)])
    ])
    expect(await restoreToMoment(kv, options)).toMatchObject({ doubt: undefined })
    await set(kv, 2, 'in/a', 'out/a')
    await expectRefusal(kv, options, 'out/a')
    expect(await kv.getMany(['in/a', 'out/a'])).toEqual([2, 2])
    await restoreToMoment(kv, { ...options, toPrefix: 'copy/' })
    await restoreToMoment(kv, { ...options, splitsTransactions: true })
    expect(await kv.getMany(['in/a', 'out/a', 'copy/a'])).toEqual([0, 2, 0])
  }
  scenario(`only a transaction that crosses the selection refuses, in ${logs} logs`, run, logs)
}

scenario('a transaction just before the barrier is never split', async (kv, s) => {
  const outcomes = new Set<string>()
  for (let delayMs = 0; delayMs < 1_000 && outcomes.size < 2; delayMs += 1 + (delayMs >> 2)) {
    await set(kv, 0, 'in/a', 'out/a')
    const at = await momentOf(kv)
    let write: Promise<unknown> | undefined
    const afterCheck = (): void => {
      write = s.sleep(delayMs).then(() => set(s.clients[1], 1, 'in/a', 'out/a'))
    }
    const restore = restoreToMoment(kv, { at, prefix: 'in/', afterCheck })
    outcomes.add(await restore.then(() => 'restored').catch(({ code }) => code))
    await write
    expect(await kv.getMany(['in/a', 'out/a'])).toEqual([1, 1])
  }
  expect([...outcomes]).toEqual(['conflict', 'restored'])
})

scenario('rows count, but not index entries or the chunks of files', async (kv) => {
  const users = defineTable({
    schema: z.object({ id: z.number(), email: z.string() }),
    key: 'id',
    shards: 2,
    indexes: { byEmail: { on: ['email'], unique: true } }
  } as const)
  const db = await openTables(kv, { users, others: users })
  const files = await openFiles(kv)
  await files.write('a', 'old')
  const at = await momentOf(kv)
  const table = { at, scope: { kind: 'table', name: 'users' } } as const
  const file = { at, scope: { kind: 'file', name: 'a' } } as const
  const row = { id: 1, email: 'a' }
  await db.users.insert(row)
  await files.write('a', 'x'.repeat(5_000))
  for (const options of [table, file])
    expect((await restoreToMoment(kv, options)).changes).toHaveLength(1)
  await db.transaction((tx) => Promise.all([tx.users.insert(row), tx.others.insert(row)]))
  await expectRefusal(kv, table, 'tables/r/others/')
})

scenario('Redis keys of one batch are reported as a doubt', async (kv) => {
  const remote = new RemoteRedis(internalsOf(kv, 'the test').context)
  const at = await momentOf(kv)
  const commands = [['mset', 'in', '1', 'out', '1']] as const
  await new Promise((resolve) =>
    spawn(
      remote.call({ database: 0, key: 'in', commands, isWrite: true }, { timeoutMs: 5_000 }),
      resolve
    )
  )
  const { doubt } = await restoreToMoment(kv, { at, prefix: '{redis:0}in' })
  expect(doubt).toMatchObject({ outside: utf8('{redis:0}out'), isCertain: false })
})
