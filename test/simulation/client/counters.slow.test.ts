import { expect, test } from 'vitest'
import { OutOfBoundsError } from '../../../src/base/protocol/errors.ts'
import {
  errorOf,
  keyIn,
  LOG_COUNTS,
  ONE_NODE,
  runProgram
} from '../../support/simulation/program.ts'

const [FIRST, SECOND, THIRD] = [keyIn(0, 'k'), keyIn(1, 'k'), keyIn(2, 'k')]

test('a counter keeps the TTL of its creation, and stops at its bound', async () => {
  await runProgram('window', ONE_NODE, async ({ clients: [kv], runtime }) => {
    const hit = () => kv.namespace('hits:').increment('ada', 1, { ttl: 1_000, max: 2 })
    expect(await hit()).toMatchObject({ value: 1, expiresIn: 1_000 })
    await runtime.sleep(600)
    const { revision, expiresIn } = await hit()
    expect(expiresIn).toBeLessThanOrEqual(400)
    const error = (await errorOf(hit())) as OutOfBoundsError
    expect(error).toBeInstanceOf(OutOfBoundsError)
    expect(error).toMatchObject({ key: 'ada', value: 2, outcome: 'not_applied' })
    expect(error.message).toContain('"hits:ada" would go from 2 to 3, but its maximum is 2')
    expect(await kv.getEntry('hits:ada')).toMatchObject({ value: 2, revision })
    await runtime.sleep(error.expiresIn ?? 0)
    expect(await hit()).toMatchObject({ value: 1, expiresIn: 1_000 })

    const absent = await errorOf(kv.increment('stock', -1, { min: 0, ttl: 5 }))
    expect(absent).toMatchObject({ value: 0, expiresIn: undefined })
    expect(await kv.has('stock')).toBe(false)
    await using fence = await kv.lock('job')
    expect(await errorOf(kv.increment('n', 3, { max: 2, fence }))).toMatchObject({ key: 'n' })
  })
})

test.each(LOG_COUNTS)('a crossed bound undoes a whole transaction: %i logs', async (logs) => {
  await runProgram('transfer', { ...ONE_NODE, logs }, async ({ clients: [kv] }) => {
    await kv.batch([FIRST, SECOND, THIRD].map((key) => ({ increment: key, by: 5, ttl: 60_000 })))
    for (const [from, to] of [
      [FIRST, THIRD],
      [THIRD, FIRST]
    ] as const) {
      const debit = { increment: from, by: -3, min: 0 }
      const error = await errorOf(kv.batch([{ increment: to, by: 6 }, debit, debit]))
      expect(error).toMatchObject({ key: from, value: 2, expiresIn: expect.any(Number) })
    }
    const overwritten = kv.transaction((tx) => {
      tx.increment(SECOND, -6, { min: 0 })
      tx.increment(SECOND, 6)
      tx.put(SECOND, 1)
      return tx.get(SECOND)
    })
    expect(await errorOf(overwritten)).toMatchObject({ code: 'out_of_bounds', value: 5 })
    expect(await kv.getMany([FIRST, SECOND, THIRD])).toEqual([5, 5, 5])

    const seen = await kv.transaction(async (tx) => {
      tx.delete(FIRST)
      for (const key of [FIRST, 'new', 'new']) tx.increment(key, 1, { ttl: 9_000, max: 2 })
      return [await tx.getEntry(FIRST), await tx.getEntry('new')]
    })
    expect(seen).toMatchObject([1, 2].map((value) => ({ value, expiresIn: 9_000 })))
    expect((await kv.getEntry(FIRST))?.expiresIn).toBeLessThanOrEqual(9_000)
  })
})

test.each(LOG_COUNTS)('a bound does not reject on an outdated read: %i logs', async (logs) => {
  await runProgram('price', { ...ONE_NODE, logs }, async ({ clients: [kv, other] }) => {
    for (const [price, balance] of [
      [FIRST, THIRD],
      [THIRD, FIRST]
    ] as const) {
      await kv.batch([price, balance].map((put) => ({ put, value: 10 })))
      await kv.transaction(async (tx) => {
        const amount = (await tx.get<number>(price)) ?? 0
        // The balance always covers the price.
        if (tx.attempt === 1) await other.batch([price, balance].map((put) => ({ put, value: 4 })))
        tx.increment(balance, -amount, { min: 0 })
      })
      expect(await kv.get(balance)).toBe(0)
    }
  })
})

test.each(LOG_COUNTS)('a bound does not reject in an outdated branch: %i logs', async (logs) => {
  await runProgram('branch', { ...ONE_NODE, logs }, async ({ clients: [kv, other], runtime }) => {
    const outcomes = new Set<unknown>()
    for (let round = 0; round < 24; round++) {
      const [isOpen, stock] = round % 2 === 0 ? [FIRST, THIRD] : [THIRD, FIRST]
      await kv.batch([isOpen, stock].map((put) => ({ put, value: 1 })))
      // There is stock whenever the shop is open.
      const closing = other.batch([isOpen, stock].map((put) => ({ put, value: 0 })))
      await runtime.sleep(round / 3)
      const ops = [{ get: SECOND }, { increment: stock, by: -1, min: 0 }] as const
      outcomes.add((await kv.txn({ if: [{ key: isOpen, value: 1 }], ops })).committed)
      await closing
    }
    expect(outcomes).toContain(false)
  })
})
