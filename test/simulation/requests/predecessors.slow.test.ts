import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { encodeCommand, type Operation } from '../../../src/base/protocol/commands/command.ts'
import { groupOfPartition } from '../../../src/base/protocol/ids.ts'
import { keyIn, LOG_COUNTS, type Program, runProgram } from '../../support/simulation/program.ts'

// A client of 0.6.0 sends a write before the earlier ones of its key have ended, and names those.

const KEY = keyIn(0, 'key')
const group = groupOfPartition(0)
const increment = (key: string) => ({ type: 'increment', key: utf8(key), by: 1 }) as const

const OPERATIONS: Record<string, Operation> = {
  'single write': increment(KEY),
  transaction: {
    type: 'transact',
    parts: [KEY, keyIn(1, 'other')].map((key, partition) => ({
      group: groupOfPartition(partition),
      knownApplied: 1,
      checks: [],
      writes: [increment(key)]
    }))
  }
}

/** Resolves with whether the command has run. */
function send({ cluster }: Program, operation: Operation, seq: number, after?: number) {
  const predecessors = after === undefined ? undefined : [{ group, seq: after }]
  const header = { session: 'a'.repeat(32), seq, ackedUpTo: 0, knownApplied: 1, predecessors }
  const call = { kind: 'forward', group, command: encodeCommand({ ...header, operation }) } as const
  return new Promise((resolve) =>
    cluster.nodes[0]?.server?.call(call, { timeoutMs: 5_000 }, (outcome) =>
      resolve(outcome.ok ? outcome.result.type !== 'aborted' : outcome.failure)
    )
  )
}

const CASES = LOG_COUNTS.flatMap((logs) => Object.keys(OPERATIONS).map((name) => ({ name, logs })))

test.each(CASES)('a $name runs only after its predecessor: $logs logs', async ({ name, logs }) => {
  await runProgram('predecessors', { logs }, async (program) => {
    const operation = OPERATIONS[name] as Operation
    expect(await send(program, operation, 2, 1)).toBe(false)
    expect(await send(program, operation, 1)).toBe(true)
    expect(await send(program, operation, 3, 2)).toBe(false)
    expect(await send(program, operation, 4, 1)).toBe(true)
    expect(await program.clients[0].get(KEY)).toBe(2)
  })
})
