import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { knownLosses } from '../../../../../src/core/integrity/lost-records/losses.ts'
import { segmentName } from '../../../../../src/core/storage/log/log-segments.ts'
import { entry, LogHarness, snapshotAt } from '../../../../support/storage/log-harness.ts'

// A replica that has lost entries begins a new term. If a restart took the lost entries to be of
// that term, the replica would refuse its vote to the very log that has them.

/** The loss after a start, if entry 2 of term 3 was last seen missing during `segment`. */
const lossIn = ({ log }: LogHarness, segment: number) =>
  knownLosses({ damaged: [], lostRecords: [[1, 0, 2, 3, segment]] }, log).get(1)

/** Appends entry 2 in `term`, and restarts with that record damaged. */
function loseEntry(harness: LogHarness, term: number): void {
  harness.log.setHardState(1, { term, vote: 0 })
  harness.log.append(1, [entry(2, term)])
  harness.commit()
  harness.log.checkpoint(true)
  harness.commit()
  const name = harness.disk.list().at(-1) as string
  const file = Buffer.from(harness.disk.read(name, 0, harness.disk.size(name)))
  harness.disk.spoil(name, file.indexOf(entry(2, term).data), utf8('#####'))
  harness.crash()
}

function afterLossAndNewTerm(): LogHarness {
  const harness = new LogHarness('lost end', 2048)
  harness.log.create(1, 10, snapshotAt(1, 1), { term: 1, vote: 0 })
  loseEntry(harness, 3)
  harness.log.setHardState(1, { term: 4, vote: 0 })
  harness.commit()
  return harness
}

test.each([false, true])('a loss keeps its term; the damaged segment is gone: %s', (isGone) => {
  const harness = afterLossAndNewTerm()
  if (isGone) harness.log.rotate()
  harness.commit()
  harness.crash()
  expect(harness.log.damage.findings).toHaveLength(isGone ? 0 : 1)
  expect(lossIn(harness, harness.log.segmentRange()[1])).toMatchObject({
    lastIndex: 2,
    lastTerm: 3
  })
})

test('the loss of a later entry at the same index counts', () => {
  const harness = afterLossAndNewTerm()
  loseEntry(harness, 5)
  expect(lossIn(harness, harness.log.segmentRange()[1])).toMatchObject({
    lastIndex: 2,
    lastTerm: 5
  })
})

test('so does its loss with the whole oldest segment, which leaves no other trace', () => {
  const harness = afterLossAndNewTerm()
  const [, seenIn] = harness.log.segmentRange()
  harness.log.setHardState(1, { term: 5, vote: 0 })
  harness.log.append(1, [entry(2, 5)])
  harness.commit()
  harness.log.rotate()
  harness.commit()
  for (const name of harness.disk.list()) if (name <= segmentName(seenIn)) harness.disk.remove(name)
  harness.crash()
  expect(harness.log.damage.findings).toEqual([])
  expect(lossIn(harness, seenIn)).toMatchObject({ lastIndex: 2, lastTerm: 5 })
})
