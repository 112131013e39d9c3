import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import type { DataOperation } from '../../../../../src/base/protocol/keys/operation.ts'
import { CHUNK, splitIntoChunks } from '../../../../../src/core/state/redis/chunks.ts'
import { StateDamaged } from '../../../../../src/core/state/rows/damage.ts'
import { chunkKey } from '../../../../../src/core/state/rows/row-keys.ts'
import { IntegrityCheck } from '../../../../../src/core/state/saved-state/integrity-check.ts'
import { drop, PartitionFixture, put } from '../../../../support/state/partition-fixture.ts'

const NEXT = { type: 'apply-chunk' } as const
const WRITES = [put('a', 'new', 500), drop('b'), put('c', 'new')]

function store(
  partition: PartitionFixture,
  writes: readonly DataOperation[],
  { lag = 0, time = partition.time } = {}
): unknown {
  const { applied, counter } = partition.machine
  const chunks = splitIntoChunks(writes, () => 0, 1).map(CHUNK.encode)
  const basis = { index: applied.index - lag, counter, time }
  return partition.result(0, {
    type: 'store-chunks',
    ...basis,
    chunks,
    onlyDeletes: false,
    answers: []
  })
}

/** Returns a partition that has applied the first of three chunks. */
function begun(): PartitionFixture {
  const partition = new PartitionFixture()
  partition.clusterVersion = 3
  partition.run(1, put('b', 'old'))
  expect(store(partition, WRITES, { lag: 1 })).toMatchObject({ type: 'aborted' })
  expect(store(partition, WRITES)).toEqual({ type: 'written', revision: 3 })
  partition.time += 100
  partition.run(0, NEXT)
  return partition
}

test('all chunks get the revision and the time of their command, also after a restart', () => {
  const partition = begun()
  partition.restart()
  const check = new IntegrityCheck()
  for (const [key, value] of partition.table.records.values()) check.add(key, value)
  expect(check.finish().chunks?.count).toBe(2)
  for (let i = 0; i < 3; i++) partition.run(0, NEXT)
  expect(['a', 'b', 'c'].map((key) => partition.machine.read(utf8(key)))).toMatchObject([
    { revision: 3, expiresAt: 1_500 },
    undefined,
    { revision: 3 }
  ])
  expect(partition.table.get(chunkKey(1))).toBeUndefined()
})

test('a key whose TTL runs out after the evaluation is replaced, and does not expire', () => {
  const partition = new PartitionFixture()
  partition.clusterVersion = 3
  partition.run(1, put('a', 'old', 50))
  const { time } = partition
  partition.time += 100
  store(partition, [put('a', 'new')], { time })
  partition.run(0, NEXT)
  expect(partition.machine.read(utf8('a'))).toMatchObject({ created: 1, revision: 2 })
})

test.each(['batch', 'chunk'])(
  'a %s reports the revision of a write over an expired key',
  (kind) => {
    const partition = new PartitionFixture()
    partition.clusterVersion = 3
    partition.run(1, put('a', 'old', 50))
    partition.time += 100
    const write = put('a', 'new')
    const batch = { type: 'store-batch', index: 0, counter: 0, reads: [], answers: [] } as const
    if (kind === 'chunk') store(partition, [write])
    const operation = kind === 'chunk' ? NEXT : { ...batch, writes: [write], revisions: [0] }
    const result = partition.result(0, operation)
    const revision = partition.machine.read(write.key)?.revision
    expect(revision).toBeGreaterThan(2)
    expect(result).toMatchObject({ laterRevisions: [{ key: write.key, revision }] })
  }
)

test('other commands are skipped until the last chunk', () => {
  const partition = begun()
  for (let left = 2; left > 0; left--) {
    expect(partition.run(2, put('c', 'later'))).toEqual({ type: 'skipped' })
    partition.run(0, NEXT)
  }
  partition.run(2, put('c', 'later'))
  expect(partition.text('c')).toBe('later')
})

test('a recovery completes the write', () => {
  const partition = begun()
  partition.machine.completeChunks()
  expect([partition.machine.chunks.pending, partition.text('c')]).toEqual([undefined, 'new'])
})

test('a lost chunk is damage', () => {
  const partition = begun()
  partition.table.set(chunkKey(2), undefined)
  expect(() => partition.run(0, NEXT)).toThrow(StateDamaged)
})

test('replacing large values makes a chunk end sooner', () => {
  const sizes = (bytes: number): number[] =>
    splitIntoChunks(WRITES, () => bytes, 100).map(({ writes }) => writes.length)
  expect([sizes(100), sizes(500_000)]).toEqual([[3], [2, 1]])
})
