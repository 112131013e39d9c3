import { expect, test } from 'vitest'
import { OutputBudget } from '../../../../../src/base/platform/output-budget.ts'
import { TurnAllowance } from '../../../../../src/base/platform/turn-allowance.ts'
import {
  CLOSED_SOCKET,
  ConnectionOutput
} from '../../../../../src/interfaces/redis/server/connection-output.ts'
import { Simulator } from '../../../../../src/testing/simulation/simulator.ts'

const MIB = 1024 * 1024
const READERS = 4
const REPLY = { bytes: 8 * MIB, isRepeatable: true, isFirst: true }

test('fast readers overdraw the budget one at a time', () => {
  const sim = new Simulator('fast readers')
  const { clock, timers } = sim.spawn('node')
  const budget = new OutputBudget(4 * MIB, clock, timers)
  const deps = { output: budget, timers, allowance: new TurnAllowance(timers, MIB) }
  const bytes = { sent: 0, peak: 0 }
  const write = ({ length }: string): void => {
    bytes.sent += length
    bytes.peak = Math.max(bytes.peak, budget.usedBytes)
  }
  for (let i = 0; i < READERS; i++) {
    let isAnswered = false
    const onReady = (): void => {
      const reservation = isAnswered ? undefined : output.reserve(REPLY)
      if (reservation === undefined) return output.flush()
      isAnswered = true
      reservation.release()
      output.appendReply('x'.repeat(REPLY.bytes))
    }
    const owner = { onReady, onStalled: () => expect.unreachable() }
    const output = new ConnectionOutput(deps, { ...CLOSED_SOCKET, write }, owner)
    onReady()
  }
  sim.runUntil(sim.now + 1_000)
  expect(bytes).toEqual({ sent: READERS * REPLY.bytes, peak: REPLY.bytes })
})
