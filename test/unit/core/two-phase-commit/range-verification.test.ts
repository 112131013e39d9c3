import { expect, test } from 'vitest'
import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import { type DigestRange, rangeDigest } from '../../../../src/base/protocol/commit/range-check.ts'
import type { ScanEntry } from '../../../../src/base/protocol/reads/scan.ts'
import { groupOf } from '../../../../src/client/routing/calls/transaction-plan.ts'
import type { CallOperation, CallOutcome } from '../../../../src/client/routing/calls/types.ts'
import { verifyRanges } from '../../../../src/core/two-phase-commit/range-verification.ts'

// Goal: a new key in a scanned range is found, however little of the range a merged page covers.

const GROUPS = [1, 2, 3, 4]
const PHANTOM: ScanEntry = { key: utf8('m'), value: utf8(''), revision: 7 }
const PHANTOM_GROUP = groupOf(PHANTOM.key, GROUPS.length)
const EMPTY = { start: utf8('a'), end: utf8('z'), count: 0, digest: rangeDigest([]) }
const CHECKS = GROUPS.map((group): DigestRange => ({ type: 'range', group, ...EMPTY }))

interface Merged {
  readonly next?: Uint8Array
  readonly unserved?: readonly number[]
}

function verify(stored: readonly ScanEntry[], { next, unserved = [] }: Merged) {
  const answer = (operation: CallOperation): CallOutcome => {
    const read = { ok: true, stalenessMs: 0 } as const
    if (operation.kind === 'scan') {
      const { kind, group } = operation
      const page = { entries: group === PHANTOM_GROUP ? stored : [], next: undefined }
      return { ...read, kind, group, applied: 1, page }
    }
    const served = GROUPS.filter((group) => !unserved.includes(group))
    const page = { entries: next || unserved.length > 0 ? [] : stored, next }
    const groups = served.map((group) => ({ group, applied: 1 }))
    return { ...read, kind: 'merged-scan', page, groups, unserved, partitions: GROUPS.length }
  }
  const results: unknown[] = []
  let calls = 0
  verifyRanges(
    {
      call: (operation, _, done) => {
        calls++
        done(answer(operation) as never)
        return () => {}
      },
      clock: { monotonic: () => 0, wall: () => 0 },
      deadline: 1_000,
      mergeableGroups: ({ groups }) => [{ groups: groups.map((group) => ({ group, applied: 0 })) }]
    },
    CHECKS,
    (why) => results.push(why ?? 'unchanged')
  )
  return { results, calls }
}

test.each<[string, Merged, number]>([
  ['covers the range', {}, 1],
  ['ends early', { next: utf8('c') }, 1 + GROUPS.length],
  ['lacks a partition', { unserved: [PHANTOM_GROUP] }, 2]
])('a range is verified if the merged page %s', (_, merged, calls) => {
  expect(verify([], merged)).toEqual({ results: ['unchanged'], calls })
  expect(verify([PHANTOM], merged).results).toEqual(['moved'])
})
