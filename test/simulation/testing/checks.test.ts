import { expect, test } from 'vitest'
import { msgpack } from '../../../src/client/codecs/msgpack.ts'
import { partitionOf, placementHash } from '../../../src/client/keys/placement.ts'
import { simulate } from '../../../src/testing/simulate.ts'

const SMALL = { seed: 1, nodes: 1, partitions: 4 }

test('a failed check rejects the transaction without a retry', async () => {
  await simulate(SMALL, async ({ clients: [kv] }) => {
    const { revision } = await kv.put('version', 2)
    let attempts = 0
    const run = (value: number, writes: boolean) =>
      kv.transaction(async (tx) => {
        attempts++
        tx.check({ key: 'version', value })
        if (writes) tx.put('rows', ((await tx.get<number>('rows')) ?? 0) + 1)
      })
    for (const writes of [true, false]) {
      await expect(run(1, writes)).rejects.toMatchObject({ name: 'ConflictError', revision })
      await run(2, writes)
    }
    expect([attempts, await kv.get('rows')]).toEqual([4, 1])
  })
})

test('a check that was derived from an outdated read is retried', async () => {
  await simulate(SMALL, async ({ clients: [kv, other] }) => {
    const advance = () => other.batch([{ increment: 'a' }, { increment: 'b' }])
    await advance()
    const attempt = await kv.transaction(async (tx) => {
      tx.check({ key: 'b', value: await tx.get('a') })
      if (tx.attempt === 1) await advance()
      return tx.attempt
    })
    expect(attempt).toBeGreaterThan(1)
  })
})

test('a check compares a counter by its value', async () => {
  await simulate(SMALL, async ({ clients }) => {
    const kv = clients[0].namespace('', { codec: msgpack() })
    await kv.increment('n', 7)
    const check = (value: number) => kv.transaction(async (tx) => tx.check({ key: 'n', value }))
    await check(7)
    await expect(check(8)).rejects.toThrow('the check of "n" failed')
  })
})

test('the exported hash is the one that places keys', () => {
  expect(placementHash('order:{42}')).toBe(0x6de6f5d076d742b9n)
  expect([1, 64, 4096].map((count) => partitionOf('user:1', count))).toEqual([0, 54, 3484])
  expect(() => partitionOf('a', 6)).toThrow('partitions must be a power of two, not 6')
})
