import assert from 'node:assert/strict'
import { z } from 'zod'
import { KeyMeshError } from '../../../src/base/protocol/errors.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import {
  DuplicateError,
  defineTable,
  openTables,
  type Tables
} from '../../../src/layers/tables/index.ts'
import { recount } from './recount.ts'

// The workload of the torture tests, both in the simulator and on real processes.

const ACCOUNTS = 60
/** Accounts below this id are never deleted, and stay in the branch `main`. */
const PERMANENT = 20

const schema = z.object({
  id: z.number(),
  balance: z.number(),
  branch: z.string(),
  email: z.string().optional(),
  card: z.number().optional()
})
const byEmail = { on: 'email', unique: true } as const
/** The writers' code does not know these indexes. */
const ADDED = {
  byBranch: ['branch'],
  byBalance: ['balance', 'branch'],
  // `byEmail` prevents duplicates, so a build of this index must not report any.
  byEmailAgain: byEmail,
  // Cards can collide while this index does not exist.
  byCard: { on: 'card', unique: true }
} as const
type IndexName = keyof typeof ADDED
const INDEX_NAMES = Object.keys(ADDED) as IndexName[]

const TABLES = {
  accounts: defineTable({ schema, key: 'id', shards: 4, indexes: { byEmail } }),
  transfers: defineTable({
    schema: z.object({ id: z.string(), from: z.number(), to: z.number() }),
    key: 'id',
    shards: 2,
    indexes: { byFrom: 'from' }
  })
}

export type Bank = Tables<typeof TABLES>

export const range = (length: number): number[] => Array.from({ length }, (_, i) => i)
const draw = (kv: KeyMesh, count: number): number => Math.floor(kv.runtime.random() * count)

export async function createBank(kv: KeyMesh): Promise<Bank> {
  const db = await openTables(kv, TABLES)
  const rows = range(ACCOUNTS).map((id) => ({
    id,
    balance: 0,
    branch: id < PERMANENT ? 'main' : 'b0',
    email: `e${id}`
  }))
  await db.transaction((tx) => Promise.all(rows.map((row) => tx.accounts.upsert(row))))
  return db
}

/** Resolves with undefined after an error that a fault can cause. */
export async function tolerate<T>(kv: KeyMesh, call: Promise<T>): Promise<T | undefined> {
  try {
    return await call
  } catch (error) {
    const isFault =
      error instanceof KeyMeshError && (error.retryable || error.code === 'unknown_outcome')
    if (!isFault) throw error
    await kv.runtime.sleep(50)
    return undefined
  }
}

export async function openBank(kv: KeyMesh): Promise<Bank> {
  return (await tolerate(kv, openTables(kv, TABLES))) ?? (await openBank(kv))
}

/** Runs one random call. Resolves with the id of a transfer that was acknowledged. */
export async function runStep(kv: KeyMesh, db: Bank): Promise<string | undefined> {
  if (draw(kv, 4) === 0) return await tolerate(kv, transfer(kv, db))
  try {
    await tolerate(kv, changeAccount(kv, db))
  } catch (error) {
    const isMissing = error instanceof KeyMeshError && error.code === 'not_found'
    if (!isMissing && !(error instanceof DuplicateError)) throw error
  }
  return undefined
}

async function transfer(kv: KeyMesh, db: Bank): Promise<string> {
  const [from, to] = [draw(kv, PERMANENT), draw(kv, PERMANENT)]
  const id = kv.runtime.randomBytes(8).join('.')
  await db.transaction((tx) =>
    Promise.all([
      tx.accounts.update({ id: from }, (row) => ({ ...row, balance: row.balance - 1 })),
      tx.accounts.update({ id: to }, (row) => ({ ...row, balance: row.balance + 1 })),
      tx.transfers.insert({ id, from, to })
    ])
  )
  return id
}

async function changeAccount(kv: KeyMesh, { accounts }: Bank): Promise<unknown> {
  const id = PERMANENT + draw(kv, ACCOUNTS - PERMANENT)
  const branch = `b${draw(kv, 3)}`
  const email = draw(kv, 4) === 0 ? undefined : `e${draw(kv, 2 * ACCOUNTS)}`
  const calls = [
    () => accounts.insert({ id, balance: 0, branch, email }),
    () => accounts.upsert({ id, balance: 0, branch, email }),
    () => accounts.update({ id }, { branch }),
    () => accounts.update({ id }, { email }),
    () => accounts.update({ id }, { card: draw(kv, 40) }),
    () => accounts.delete({ id }),
    async () => {
      const { rows } = await accounts.find({ where: { branch: 'main' }, allowScan: true })
      assert.deepEqual(
        rows.map((row) => row.id),
        range(PERMANENT)
      )
    }
  ]
  return await calls[draw(kv, calls.length)]?.()
}

/** Builds a random index, half of the time after dropping it. */
export async function changeIndex(kv: KeyMesh, db: Bank): Promise<void> {
  const name = INDEX_NAMES[draw(kv, INDEX_NAMES.length)] as IndexName
  if (draw(kv, 2) === 0) await tolerate(kv, db.accounts.dropIndex(name))
  await tolerate(kv, buildIndex(kv, name))
}

async function buildIndex(kv: KeyMesh, name: IndexName): Promise<void> {
  const accounts = defineTable({ schema, key: 'id', indexes: { [name]: ADDED[name] } })
  try {
    await openTables(kv, { accounts })
  } catch (error) {
    if (!(error instanceof DuplicateError && name === 'byCard')) throw error
  }
}

export const balanceAfter = (
  transfers: readonly { from: number; to: number }[],
  id: number
): number =>
  transfers.reduce((sum, { from, to }) => sum + Number(to === id) - Number(from === id), 0)

/** Checks the indexes as the faults left them and after completing them, and then the balances. */
export async function audit(kv: KeyMesh, db: Bank, acknowledged: readonly string[]): Promise<void> {
  await recount(kv)
  for (const name of INDEX_NAMES) await buildIndex(kv, name)
  await recount(kv)
  const { rows: transfers } = await db.transfers.find()
  const stored = new Set(transfers.map(({ id }) => id))
  assert.deepEqual(
    acknowledged.filter((id) => !stored.has(id)),
    [],
    'transfers were lost'
  )
  const { rows } = await db.accounts.find({ where: { branch: 'main' } })
  assert.deepEqual(
    rows.map(({ balance }) => balance),
    range(PERMANENT).map((id) => balanceAfter(transfers, id))
  )
}
