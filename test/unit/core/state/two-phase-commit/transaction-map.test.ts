import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import type { TransactionId } from '../../../../../src/base/protocol/commit/transaction.ts'
import { transactionName } from '../../../../../src/core/state/rows/row-keys.ts'
import { TransactionMap } from '../../../../../src/core/state/two-phase-commit/transaction-map.ts'

const IDS = ['a', 'b', 'c'].flatMap((session) => [1, 2].map((seq) => ({ session, seq })))
const steps = fc.array(fc.tuple(fc.boolean(), fc.constantFrom(...IDS)), { minLength: 30 })

test('it behaves like a map by name, although sessions share sequence numbers', async () => {
  await fc.assert(
    fc.property(steps, (all) => {
      const map = new TransactionMap<{ id: TransactionId; step: number }>(({ id }) => id)
      const model = new Map<string, unknown>()
      for (const [step, [isSet, id]] of all.entries()) {
        if (isSet) {
          map.set({ id, step })
          model.set(transactionName(id), { id, step })
        } else expect(map.delete(id)).toBe(model.delete(transactionName(id)))
      }
      expect(map.values()).toEqual([...model.values()])
      for (const id of IDS) expect(map.get(id)).toEqual(model.get(transactionName(id)))
    })
  )
})
