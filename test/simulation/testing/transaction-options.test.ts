import { expect, test } from 'vitest'
import { z } from 'zod'
import type { KeyMesh, Tx } from '../../../src/client/api/api.ts'
import { queue } from '../../../src/layers/queue/index.ts'
import { defineTable, openTables, within } from '../../../src/layers/tables/index.ts'
import { simulate } from '../../../src/testing/simulate.ts'

// Each option of a call on the client is obeyed or refused by its twins in `tx` and `batch`.

const SMALL = { seed: 1, nodes: 1, partitions: 2 }

type Call = (options: never) => unknown
type Loose = Record<string, (...args: unknown[]) => unknown>

const loose = (target: object): Loose => target as Loose
const drain = async (result: unknown): Promise<unknown> =>
  Symbol.asyncIterator in Object(result)
    ? await (result as AsyncIterator<unknown>).next()
    : await result

async function refusalOf(call: Call, options: object): Promise<string | undefined> {
  try {
    await drain(call(options as never))
    return undefined
  } catch (error) {
    expect(error).toMatchObject({ code: 'invalid_argument' })
    return (error as Error).message
  }
}

/** Asks the call itself, so that a new option cannot be forgotten here. */
async function optionsOf(call: Call): Promise<string[]> {
  const message = (await refusalOf(call, { misspelled: 1 })) ?? ''
  const names = /the valid options are (.+)$/.exec(message)?.[1]?.split(', ') ?? []
  expect(names).not.toEqual([])
  return [...names, 'misspelled']
}

const ARGUMENTS = {
  get: ['k'],
  getEntry: ['k'],
  getMany: [['k']],
  scan: [],
  put: ['k', 1],
  delete: ['k'],
  increment: ['k', 1]
}
const OPERATIONS: Readonly<Record<string, object>> = {
  get: { get: 'k' },
  put: { put: 'k', value: 1 },
  delete: { delete: 'k' },
  increment: { increment: 'k' }
}

/** For the options that a twin obeys: a value that changes the outcome. */
const OBEYED: Readonly<Record<string, unknown>> = {
  'put ttl': 5_000,
  'put keepTtl': true,
  'increment ttl': 5_000,
  'increment min': 100,
  'increment max': -100,
  'scan prefixes': ['b'],
  'scan prefix': 'b',
  'scan start': 'b',
  'scan end': 'a',
  'scan limit': 1,
  'scan reverse': true,
  'scan keysOnly': true
}

/** What a call returns or throws, and what it leaves in the key. */
async function outcomeOf(kv: KeyMesh, method: string, call: () => unknown) {
  await kv.batch([{ put: 'a', value: 1 }, { put: 'b', value: 2 }, { delete: 'k' }])
  if (method === 'put') await kv.put('k', 0, { ttl: 60_000 })
  const result = await Promise.resolve(call()).then(
    (value) => (method === 'scan' ? value : 'done'),
    (error) => error.code
  )
  const entry = await kv.getEntry('k')
  return [result, entry?.value, Math.round((entry?.expiresIn ?? 0) / 1_000)]
}

async function invoke(target: KeyMesh | Tx, method: string, args: unknown[]): Promise<unknown> {
  const result = loose(target)[method]?.(...args)
  if (method !== 'scan') return await result
  const entries: unknown[] = []
  for await (const { key, value } of result as AsyncIterable<{ key: string; value: unknown }>)
    entries.push([key, value])
  return entries
}

test.each(Object.entries(ARGUMENTS))('the twins of %s ignore no option', async (method, args) => {
  await simulate(SMALL, async ({ clients: [kv] }) => {
    const own = (options: object) => invoke(kv, method, [...args, options])
    const twins: ((options: object) => unknown)[] = [
      (options) => kv.transaction((tx) => invoke(tx, method, [...args, options]))
    ]
    const operation = OPERATIONS[method]
    const opsOf = (options: object) => [{ ...operation, ...options }] as never[]
    if (operation) twins.push((options) => kv.txn({ ops: opsOf(options) }))
    if (operation && method !== 'get') twins.push((options) => kv.batch(opsOf(options)))
    for (const name of await optionsOf(own)) {
      const value = OBEYED[`${method} ${name}`]
      for (const twin of twins) {
        if (value === undefined) expect(await refusalOf(twin, { [name]: 1 })).toContain(name)
        else {
          const expected = await outcomeOf(kv, method, () => own({ [name]: value }))
          expect(await outcomeOf(kv, method, () => twin({ [name]: value })), name).toEqual(expected)
          expect(await outcomeOf(kv, method, () => twin({})), name).not.toEqual(expected)
        }
      }
    }
  })
})

test('a refusal names the alternative, and forEach can still call a method', async () => {
  await simulate(SMALL, async ({ clients: [kv] }) => {
    await kv.put('a', 1)
    await kv.transaction(async (tx) => {
      expect(() => loose(tx).delete?.('a', { ifRevision: 1 })).toThrow(
        'tx.check({ key, revision })'
      )
      expect(await Promise.all(['a'].map(tx.get, tx))).toEqual([1])
      ;['a'].forEach(tx.delete, tx)
      new Set(['a']).forEach(tx.delete, tx)
    })
    expect(await kv.has('a')).toBe(false)
  })
})

test('tables and queues ignore no option in a transaction', async () => {
  await simulate(SMALL, async ({ clients: [kv] }) => {
    const orders = defineTable({ schema: z.object({ id: z.number() }), key: 'id' })
    const db = await openTables(kv, { orders })
    const jobs = queue<number>(kv, 'jobs')
    const row = { id: 1 }
    const calls = {
      ...{ get: [row], find: [{}], count: [{}], insert: [row], insertMany: [[row]] },
      ...{ upsert: [row], update: [row, {}], delete: [row], deleteMany: [{ where: row }] }
    }
    const twins = Object.entries(calls).map(
      ([method, args]) =>
        (tx: Tx, options: object) =>
          loose(within(tx, db).orders)[method]?.(...args, options)
    )
    twins.push((tx, options) => loose(jobs).add?.(tx, 1, options))
    twins.push((tx, options) => loose(jobs).cancel?.(tx, 'key', options))
    for (const twin of twins) {
      const call = (options: object) => kv.transaction(async (tx) => await twin(tx, options))
      expect(await refusalOf(call, { timeout: 5 })).toContain('timeout')
    }
  })
})
