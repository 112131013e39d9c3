import { expect, test } from 'vitest'
import { PROTOCOL_VERSION } from '../../../../src/base/protocol/handshake.ts'
import type { Responder } from '../../../../src/core/replication/commands.ts'
import { Proposal, type Proposer } from '../../../../src/core/replication/proposals.ts'
import { decodeBody } from '../../../../src/core/state/log-entry.ts'

const BLOCKED = { type: 'blocked', by: { lockedKey: Uint8Array.of(0) } } as const
const PENDING = { type: 'result', result: { type: 'pending' } } as const
const DONE = { type: 'result', result: { type: 'done' } } as const

const TICK = {
  session: '0'.repeat(32),
  seq: 1,
  ackedUpTo: 0,
  knownApplied: 0,
  operation: { type: 'tick' }
} as const

const responder = (deadline = Infinity): Responder => ({
  respond: () => expect.unreachable('only the proposer replies'),
  isExpired: (now) => now >= deadline
})

class Partition implements Proposer {
  readonly group = 1
  readonly results: Parameters<Proposer['onResult']>[] = []

  onResult(...result: Parameters<Proposer['onResult']>): void {
    this.results.push(result)
  }
}

const commandsOf = (proposal: Proposal): number[][] =>
  decodeBody(proposal.encode(1_000, PROTOCOL_VERSION, false)).commands.map((bytes) => [...bytes])

test('results reach the right callers after an expired request is dropped', () => {
  const [partition, proposal] = [new Partition(), new Proposal()]
  const [blocked, last] = [responder(), responder()]
  proposal.add(partition, Uint8Array.of(1), responder(10), TICK)
  proposal.add(partition, Uint8Array.of(2), blocked, TICK)
  proposal.add(partition, Uint8Array.of(3), last, TICK)
  proposal.dropExpired(10)
  expect(commandsOf(proposal)).toEqual([[2], [3]])
  proposal.complete([BLOCKED, PENDING])
  expect(partition.results).toEqual([
    [BLOCKED, Uint8Array.of(2), blocked],
    [PENDING, Uint8Array.of(3), last]
  ])
})

test('a caller that only needs the time gets a result but adds no command', () => {
  const [partition, proposal] = [new Partition(), new Proposal()]
  const [read, write] = [responder(), responder()]
  proposal.add(partition, undefined, read)
  expect([proposal.isEmpty, commandsOf(proposal)]).toEqual([false, []])
  proposal.add(partition, Uint8Array.of(1), write, TICK)
  proposal.complete([PENDING])
  expect(partition.results).toEqual([
    [PENDING, Uint8Array.of(1), write],
    [DONE, Uint8Array.of(), read]
  ])
})
