import { expect, test } from 'vitest'
import { encodeCommand, type Operation } from '../../../../src/base/protocol/commands/command.ts'
import { OrphanedBatches } from '../../../../src/core/recovery/orphaned-batches.ts'
import { SESSION } from '../../../support/state/fixture.ts'
import { add } from '../../../support/state/partition-fixture.ts'
import { LogFixture, MEMBERS } from '../state/log-fixture.ts'

const LOST = 3
const writes = [LOST, 2].map((group) => ({ group, operation: add(`n${group}`) }))
const BATCH = { type: 'write-batch', writes } as const

const commandOf = (seq: number, operation: Operation): Uint8Array =>
  encodeCommand({ session: SESSION, seq, ackedUpTo: 0, knownApplied: 1, operation })

function recoveredLog() {
  const fixture = new LogFixture(1, 2)
  const orphans = new OrphanedBatches([LOST])
  fixture.log.orphans = orphans
  return { fixture, orphans }
}

test('a batch without its anchor applies once, also if its first attempt was flushed', () => {
  const { fixture, orphans } = recoveredLog()
  orphans.onFlushed(LOST, [commandOf(1, BATCH)])
  for (const seq of [1, 2, 3, 2]) fixture.run(LOST, seq, BATCH)
  expect(fixture.text(2, 'n2')).toBe('2')
})

test('a batch is skipped if its anchor was in another log', () => {
  const { fixture, orphans } = recoveredLog()
  fixture.run(LOST + 1, 1, BATCH)
  const logs = [{ partitions: [LOST], members: MEMBERS }]
  orphans.onReplayed([commandOf(1, { type: 'change-log', step: 'split', epoch: 1, logs })])
  fixture.run(LOST, 2, BATCH)
  expect(fixture.text(2, 'n2')).toBeUndefined()
})
