import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { groupOfPartition } from '../../../../../src/base/protocol/ids.ts'
import { partitionOf } from '../../../../../src/base/protocol/keys/partitioning.ts'
import { planOf, resultsOf } from '../../../../../src/client/routing/calls/transaction-plan.ts'

const PARTITIONS = 8
const keys = fc.array(fc.nat(30), { maxLength: 20 })

function workOn(checked: readonly number[], written: readonly number[]) {
  return {
    checks: checked.map((n) => ({ type: 'exists', key: utf8(`k${n}`), exists: true }) as const),
    writes: written.map((n) => ({ type: 'increment', key: utf8(`k${n}`), by: n }) as const)
  }
}

test('checks and writes are split by group and keep their order', async () => {
  const property = fc.property(keys, keys, (checked, written) => {
    fc.pre(checked.length + written.length > 0)
    const work = workOn(checked, written)
    const plan = planOf(work, PARTITIONS)
    const groups = plan.map(({ group }) => group)
    expect(groups).toEqual([...new Set(groups)].sort((a, b) => a - b))
    for (const { group, checks, writes } of plan) {
      const isHere = ({ key }: { key: Uint8Array }): boolean =>
        groupOfPartition(partitionOf(key, PARTITIONS)) === group
      expect(checks).toEqual(work.checks.filter(isHere))
      expect(writes).toEqual(work.writes.filter(isHere))
      expect(checks.length + writes.length).toBeGreaterThan(0)
    }
  })
  await fc.assert(property)
})

test('votes map to results in write order; mismatched votes are detected', async () => {
  const property = fc.property(keys, keys, (checked, written) => {
    fc.pre(checked.length + written.length > 0)
    const plan = planOf(workOn(checked, written), PARTITIONS)
    const votes = plan.map(({ group, writes }) => ({
      group,
      applied: 1,
      results: writes.map((write) => {
        const value = write.type === 'increment' ? write.by : 0
        return { type: 'counted', value, revision: 1 } as const
      })
    }))
    const results = written.map((value) => ({ type: 'counted', value, revision: 1 }))
    expect(resultsOf(plan, votes)).toEqual(results)
    // Only a part without writes may lack its vote.
    expect(resultsOf(plan, votes.slice(1))).toEqual(plan[0]?.writes.length ? undefined : results)
    expect(
      resultsOf(
        plan,
        votes.map((vote) => ({ ...vote, group: 99 }))
      )
    ).toBeUndefined()
    const more = votes.map((vote) => {
      return { ...vote, results: [...vote.results, { type: 'absent' } as const] }
    })
    expect(resultsOf(plan, more)).toBeUndefined()
  })
  await fc.assert(property)
})
