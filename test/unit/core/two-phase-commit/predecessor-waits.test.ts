import { expect, test } from 'vitest'
import type { Command } from '../../../../src/base/protocol/command.ts'
import { PredecessorWaits } from '../../../../src/core/two-phase-commit/predecessor-waits.ts'

const after = (seq: number, session = 'a'.repeat(32)): Command => ({
  ...{ session, seq, ackedUpTo: 0, knownApplied: 0, operation: { type: 'close-session' } },
  predecessors: [{ group: 1, seq: seq - 1 }]
})

test.each(['before', 'after'])(
  'a prepared transaction does not wait for a predecessor that queues %s its last vote',
  (when) => {
    const waits = new PredecessorWaits()
    const decided: string[] = []
    const [queued, prepared] = [after(1), after(2)]
    const [otherQueued, otherPrepared] = [after(1, 'b'.repeat(32)), after(2, 'b'.repeat(32))]
    for (const command of [queued, prepared, otherQueued, otherPrepared]) waits.expect(command)
    waits.turnOf(otherPrepared)(() => decided.push('other'))
    const inTurn = waits.turnOf(prepared)
    if (when === 'before') waits.endTurnsAfter(queued)
    inTurn(() => decided.push('own'))
    expect(decided).toEqual(when === 'before' ? ['own'] : [])
    waits.endTurnsAfter(queued)
    expect(decided).toEqual(['own'])
    waits.release(queued)
    waits.release(otherQueued)
    expect(decided).toEqual(['own', 'other'])
  }
)
