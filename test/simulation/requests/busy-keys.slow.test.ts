import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { partitionOfGroup } from '../../../src/base/protocol/ids.ts'
import type { DataOperation } from '../../../src/base/protocol/key-operation.ts'
import { ANY_ANCHOR_SINCE } from '../../../src/base/protocol/transaction.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import { runTransaction } from '../../../src/client/operations/transactions/transaction.ts'
import { keyIn, ONE_NODE, PARTITIONS, runProgram } from '../../support/simulation/program.ts'

const TOTAL = keyIn(PARTITIONS - 1, 'total')
const SHAPE = { ...ONE_NODE, logs: PARTITIONS }

const put = (key: string) => ({ type: 'put', key: utf8(key), value: utf8('0') }) as const
const increment = (key: string) => ({ type: 'increment', key: utf8(key), by: 1 }) as const

/** Runs a transaction, and returns the partition that its id names. */
function anchorOf(kv: KeyMesh, steps: readonly DataOperation[]): Promise<number | undefined> {
  const { context } = internalsOf(kv, 'anchorOf')
  return new Promise((resolve) =>
    runTransaction(context, { if: [], steps, otherwise: [] }, { timeoutMs: 5_000 }, ({ id }) =>
      resolve(id && partitionOfGroup(id.anchor))
    )
  )
}

test('transactions of several clients increment one key without a retry', async () => {
  await runProgram('orders', { ...SHAPE, clients: 4 }, async ({ clients }) => {
    let runs = 0
    const order = (kv: KeyMesh, i: number): Promise<void> =>
      kv.transaction(async (tx) => {
        runs++
        if ((await tx.get(`order/${i}`)) !== undefined) return
        tx.put(`order/${i}`, i)
        tx.increment(TOTAL)
      })
    await Promise.all(Array.from({ length: 200 }, (_, i) => order(clients[i % 4] as KeyMesh, i)))
    expect(await clients[0].get(TOTAL)).toBe(200)
    expect(runs).toBe(200)
  })
})

test('a key that has caused retries is preferred to an incremented one', async () => {
  await runProgram('conflicts', SHAPE, async ({ clients: [kv, other] }) => {
    const ops = [increment(keyIn(1, 'visits')), put(TOTAL)]
    expect(await anchorOf(kv, ops)).toBe(1)
    await kv.transaction(async (tx) => {
      if ((await tx.get(TOTAL)) === 0) await other.put(TOTAL, 1)
      tx.put(keyIn(0, 'order'), 1)
      tx.put(TOTAL, 2)
    })
    expect(await anchorOf(kv, ops)).toBe(PARTITIONS - 1)
  })
})

test('the order of two increments does not change the anchor', async () => {
  await runProgram('tie', SHAPE, async ({ clients: [kv] }) => {
    const ops = [increment(keyIn(2, 'a')), increment(keyIn(1, 'b'))]
    expect([await anchorOf(kv, ops), await anchorOf(kv, ops.toReversed())]).toEqual([2, 2])
  })
})

test('the lowest partition is the anchor until the upgrade', async () => {
  const options = { ...SHAPE, version: ANY_ANCHOR_SINCE - 1 }
  await runProgram('old', options, async ({ clients: [kv] }) => {
    expect(await anchorOf(kv, [put(keyIn(0, 'order')), increment(TOTAL)])).toBe(0)
  })
})
