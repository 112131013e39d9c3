import { expect, test } from 'vitest'
import { z } from 'zod'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { bytes } from '../../../src/client/codecs/codecs.ts'
import type { At } from '../../../src/client/operations/moments/moment-cursor.ts'
import { openFiles } from '../../../src/layers/files/files.ts'
import { queue } from '../../../src/layers/queue/queue.ts'
import { checkTables } from '../../../src/layers/tables/check/check-tables.ts'
import { defineTable } from '../../../src/layers/tables/definition.ts'
import { dropTable } from '../../../src/layers/tables/drop-table.ts'
import { openTables } from '../../../src/layers/tables/open-tables.ts'
import type { Simulation } from '../../../src/testing/api.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { HOUR_MS } from '../../support/backup/snapshot-fixture.ts'
import { toArray } from '../../support/files/workload.ts'
import { LOG_COUNTS } from '../../support/simulation/program.ts'
import { restoreToMoment } from './moment-fixture.ts'
import { type UndoOptions, undoWindow, windowOf } from './undo-fixture.ts'

// Goal: an undo reverts each transaction of its window whole or not at all, and no other write.

const unindexed = {
  schema: z.object({ id: z.number(), email: z.string() }),
  key: 'id',
  shards: 2
} as const
const users = defineTable({ ...unindexed, indexes: { byEmail: { on: ['email'], unique: true } } })
const ROWS = 'tables/r/users/'

function scenario(name: string, run: (kv: KeyMesh, s: Simulation) => Promise<void>, logs = 1) {
  test(name, async () => {
    const options = { seed: 1, nodes: 1, partitions: 4, logs, history: HOUR_MS }
    await simulate(options, (s) => run(s.clients[0], s))
  })
}

const set = (kv: KeyMesh, value: number, ...keys: readonly string[]) =>
  kv.batch(keys.map((put) => ({ put, value })))

const valuesOf = async (kv: KeyMesh) =>
  Object.fromEntries((await toArray(kv.scan())).map(({ key, value }) => [key, value]))

const revisionsOf = async (kv: KeyMesh) =>
  (await toArray(kv.scan({ keysOnly: true }))).map(({ key, revision }) => `${key} ${revision}`)

/** Also checks that the dry run is right, and that neither it nor a repetition writes. */
async function expectUndo(kv: KeyMesh, options: UndoOptions, lines: readonly string[]) {
  const before = await revisionsOf(kv)
  expect(await undoWindow(kv, { ...options, isDryRun: true })).toEqual(lines.toSorted())
  expect(await revisionsOf(kv)).toEqual(before)
  expect(await undoWindow(kv, options)).toEqual(lines.toSorted())
  const after = await revisionsOf(kv)
  expect((await undoWindow(kv, options)).filter((line) => line.endsWith(' reverted'))).toEqual([])
  expect(await revisionsOf(kv)).toEqual(after)
}

const problemsOf = (kv: KeyMesh) =>
  toArray(checkTables(kv.namespace('', { codec: bytes }), { prefix: 'tables/', repairs: false }))

scenario('a later write keeps its transaction, and all that it builds on', async (kv) => {
  await set(kv, 0, 'a', 'b', 'c', 'd', 'e', 'gone', 'again')
  const window = await windowOf(kv, async () => {
    await set(kv, 1, 'a', 'b')
    await set(kv, 2, 'b', 'c')
    await set(kv, 1, 'd', 'new')
    await set(kv, 2, 'd', 'e')
    for (const key of ['gone', 'again']) await kv.delete(key)
  })
  // These writes leave the keys as the window has left them, but are changes all the same.
  await set(kv, 2, 'c', 'again', 'later')
  await kv.delete('again')
  await expectUndo(kv, { ...window, sliceBytes: 1 }, [
    ...['a,b: changed b', 'b,c: changed c', 'again: changed again'],
    ...['d,new: reverted', 'd,e: reverted', 'gone: reverted']
  ])
  expect(await valuesOf(kv)).toEqual({ a: 1, b: 2, c: 2, d: 0, e: 0, gone: 0, later: 2 })
})

async function undoOneInstant(kv: KeyMesh): Promise<void> {
  const names = ['1', '2', '3', '4', '5', '6']
  const window = await windowOf(kv, () =>
    Promise.all([
      ...names.map((name) => set(kv, 1, `in/${name}a`, `in/${name}b`)),
      ...names.map((name) => kv.put(`out/${name}`, 1)),
      set(kv, 1, 'in/half', 'out/half')
    ])
  )
  await kv.put('in/1b', 2)
  await expectUndo(kv, { ...window, prefix: 'in/' }, [
    ...['in/1a,in/1b: changed in/1b', 'in/half: outside out/half'],
    ...names.slice(1).map((name) => `in/${name}a,in/${name}b: reverted`)
  ])
  expect(await valuesOf(kv.namespace('in/'))).toEqual({ '1a': 1, '1b': 2, half: 1 })
}

for (const logs of LOG_COUNTS)
  scenario(`transactions of one instant are told apart, in ${logs} logs`, undoOneInstant, logs)

scenario('an interrupted undo goes on, although values recur', async (kv) => {
  await set(kv, 0, 'a', 'b', 'c')
  const move = (from: string, to: string) =>
    kv.batch([
      { increment: from, by: -1 },
      { increment: to, by: 1 }
    ])
  const moves = ['ab', 'bc', 'ca', 'ab', 'ba', 'ac']
  const window = await windowOf(kv, () =>
    Promise.all(moves.map(([from, to]) => move(String(from), String(to))))
  )
  for (let done = 0; done < moves.length - 1; done++) {
    const stop = new AbortController()
    let outcomes = 0
    const onOutcome = (): void => void (outcomes++ === done && stop.abort())
    await expect(undoWindow(kv, { ...window, signal: stop.signal, onOutcome })).rejects.toThrow()
  }
  const lines = await undoWindow(kv, window)
  expect(lines.filter((line) => line.endsWith('already_reverted'))).toHaveLength(moves.length - 1)
  expect(await valuesOf(kv)).toEqual({ a: 0, b: 0, c: 0 })
})

scenario('a mistake that has returned is not reported as reverted', async (kv) => {
  const returns = {
    undo: (since: At, until: At) => undoWindow(kv, { since, until }),
    restore: (at: At) => restoreToMoment(kv, { at })
  }
  for (const [key, bringBack] of Object.entries(returns)) {
    await kv.put(key, 0)
    const window = await windowOf(kv, async () => {
      for (const value of [1, 2]) await kv.put(key, value)
    })
    const { until } = await windowOf(kv, () => undoWindow(kv, window))
    await bringBack(window.until, until)
    await expectUndo(kv, window, [`${key}: changed ${key}`, `${key}: changed ${key}`])
    expect(await kv.get(key)).toBe(2)
  }
})

scenario('a reverted transaction stays so after a good write, or a wider undo', async (kv) => {
  await set(kv, 0, 'a', 'b')
  const { since } = await windowOf(kv, () => kv.put('b', 1))
  const window = await windowOf(kv, () => Promise.all([kv.put('a', 2), kv.put('b', 2)]))
  await undoWindow(kv, { ...window, since })
  await kv.put('a', 3)
  await expectUndo(kv, window, ['a: already_reverted', 'b: already_reverted'])
})

scenario('a row outside the selection is named by its table', async (kv) => {
  const db = await openTables(kv, { users, others: users })
  const row = { id: 1, email: 'a' }
  const window = await windowOf(kv, () =>
    db.transaction((tx) => Promise.all([tx.users.insert(row), tx.others.insert(row)]))
  )
  await expectUndo(kv, { ...window, prefix: ROWS }, ['users { id: 1 }: outside others'])
})

scenario('a write during the undo is kept', async (kv, { clients }) => {
  const window = await windowOf(kv, async () => {
    await set(kv, 1, 'a', 'b', 'chain')
    await set(kv, 2, 'chain')
    await set(kv, 3, 'chain')
  })
  let write: Promise<unknown> | undefined
  const onOutcome = (): void => {
    write ??= clients[1].put('a', 9)
  }
  expect(await undoWindow(kv, { ...window, onOutcome })).toContain('a,b,chain: changed a')
  await write
  expect(await valuesOf(kv)).toEqual({ a: 9, b: 1, chain: 1 })
})

scenario('counters and expiry times return, and leased keys stay', async (kv, { sleep }) => {
  await kv.increment('counter', 5)
  await kv.put('hour', 0, { ttl: HOUR_MS })
  await kv.put('second', 0, { ttl: 1_000 })
  await kv.put('permanent', 0)
  const lock = await kv.lock('leased')
  const window = await windowOf(kv, async () => {
    await set(kv, 1, 'counter', 'hour', 'second')
    await kv.put('permanent', 1, { ttl: 500 })
    await kv.put('leased', 1, { lease: lock })
  })
  await sleep(2_000)
  const lines = ['counter,hour,second: reverted', 'permanent: reverted', 'leased: leased leased']
  await expectUndo(kv, window, lines)
  expect(await valuesOf(kv)).toEqual({ counter: 5, hour: 0, permanent: 0, leased: 1 })
  expect((await kv.getEntry('hour'))?.expiresIn).toBeLessThan(HOUR_MS - 1_900)
  const copy = await restoreToMoment(kv, {
    at: window.since,
    prefix: 'counter',
    splitsTransactions: true
  })
  expect(copy.changes).toEqual([])
})

scenario('rows return with the indexes of today, unless a unique value is taken', async (kv) => {
  const old = await openTables(kv, { users: defineTable(unindexed) })
  for (const id of [1, 2, 3, 4]) await old.users.insert({ id, email: `e${id}` })
  const window = await windowOf(kv, async () => {
    await old.users.delete({ id: 1 })
    await old.users.upsert({ id: 2, email: 'x' })
    await old.users.upsert({ id: 3, email: 'e2' })
    await old.users.upsert({ id: 2, email: 'e3' })
    await old.users.delete({ id: 4 })
  })
  const db = await openTables(kv, { users })
  await db.users.insert({ id: 5, email: 'e4' })
  const reverted = [1, 2, 2, 3].map((id) => `users { id: ${id} }: reverted`)
  await expectUndo(kv, { ...window, prefix: ROWS }, [
    ...reverted,
    'users { id: 4 }: index users { id: 4 }'
  ])
  for (const id of [1, 2, 3]) expect(await db.users.get({ id })).toEqual({ id, email: `e${id}` })
  expect(await problemsOf(kv)).toEqual([])
  const later = await windowOf(kv, () => db.users.upsert({ id: 1, email: 'y' }))
  await expectUndo(kv, later, ['users { id: 1 }: reverted'])
  expect(await problemsOf(kv)).toEqual([])
  const drop = await windowOf(kv, () => dropTable(kv, 'users'))
  const reasons = (await undoWindow(kv, drop)).map((line) => /: (\w+)/.exec(line)?.[1])
  expect(new Set(reasons)).toEqual(new Set(['definition', 'dropped']))
})

scenario('other stores are refused before anything is reverted', async (kv) => {
  const files = await openFiles(kv)
  const mistakes = {
    'file store': () => files.write('name', 'text'),
    queue: () => queue(kv, 'mail').add('job'),
    Redis: () => kv.put('{redis:0}key', 1)
  }
  for (const [store, mistake] of Object.entries(mistakes)) {
    const window = await windowOf(kv, () => Promise.all([mistake(), kv.put('plain', store)]))
    await expect(undoWindow(kv, window)).rejects.toThrow(store)
    expect(await undoWindow(kv, { ...window, prefix: 'plain' })).toEqual(['plain: reverted'])
  }
})

scenario('on request, the unchanged keys of a transaction are reverted', async (kv) => {
  await set(kv, 0, 'a', 'b', 'c', 'd')
  const window = await windowOf(kv, async () => {
    await set(kv, 1, 'a', 'b', 'c', 'new')
    await set(kv, 2, 'b', 'c', 'd')
  })
  await kv.put('c', 3)
  const lines = ['a,b,new: reverted', 'b,d: reverted', 'c: changed c', 'c: changed c']
  await expectUndo(kv, { ...window, splitsTransactions: true }, lines)
  await undoWindow(kv, window)
  expect(await valuesOf(kv)).toEqual({ a: 0, b: 0, c: 3, d: 0 })
})

scenario('a split undo keeps a write that overtakes it, and can be interrupted', async (kv) => {
  await set(kv, 0, 'a', 'b', 'c')
  const window = await windowOf(kv, async () => {
    for (const value of [1, 0, 1, 2]) await set(kv, value, 'a', 'b', 'c')
  })
  const options = { ...window, splitsTransactions: true }
  const stop = new AbortController()
  const stopped = undoWindow(kv, { ...options, signal: stop.signal, onOutcome: () => stop.abort() })
  await expect(stopped).rejects.toThrow('aborted')
  let overtaking: Promise<unknown> | undefined
  const onOutcome = (): void => {
    overtaking ??= kv.put('b', 7)
  }
  await undoWindow(kv, { ...options, onOutcome })
  await overtaking
  expect(await valuesOf(kv)).toEqual({ a: 0, b: 7, c: 0 })
})

scenario('a split undo reverts rows without their job, and keeps unique values', async (kv) => {
  const db = await openTables(kv, { users })
  const mail = queue(kv, 'mail')
  for (const id of [1, 2, 3]) await db.users.upsert({ id, email: `old${id}` })
  const window = await windowOf(kv, () =>
    db.transaction(async (tx, keys) => {
      for (const id of [1, 2, 3]) await tx.users.upsert({ id, email: `new${id}` })
      mail.add(keys, 'job')
    })
  )
  await db.users.upsert({ id: 4, email: 'old3' })
  const jobs = await revisionsOf(kv.namespace('queue/'))
  expect(await undoWindow(kv, { ...window, prefix: ROWS })).toEqual([
    expect.stringContaining('outside queue/')
  ])
  await undoWindow(kv, { ...window, prefix: ROWS, splitsTransactions: true })
  const rows = await Promise.all([1, 2, 3, 4].map((id) => db.users.get({ id })))
  expect(rows.map((row) => row?.email)).toEqual(['old1', 'old2', 'new3', 'old3'])
  expect(await revisionsOf(kv.namespace('queue/'))).toEqual(jobs)
  expect(await problemsOf(kv)).toEqual([])
})
