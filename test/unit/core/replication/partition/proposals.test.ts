import { expect, test } from 'vitest'
import { PROTOCOL_VERSION } from '../../../../../src/base/protocol/links/handshake.ts'
import { Proposal, type Proposer } from '../../../../../src/core/replication/partition/proposals.ts'
import type { Write } from '../../../../../src/core/replication/partition/write.ts'
import type { Responder } from '../../../../../src/core/replication/replies.ts'
import { decodeBody } from '../../../../../src/core/state/log/log-entry.ts'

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

const submit = (): void => expect.unreachable('only the proposer submits a write again')
const writeOf = (byte: number, responder: Responder): Write => ({
  bytes: Uint8Array.of(byte),
  command: TICK,
  responder,
  submit
})

class Partition implements Proposer {
  readonly group = 1
  readonly results: Parameters<Proposer['onResult']>[] = []

  onResult(...result: Parameters<Proposer['onResult']>): void {
    this.results.push(result)
  }
}

const commandsOf = (proposal: Proposal): number[][] =>
  decodeBody(
    proposal.encode({ time: 1_000, stamp: 0, clusterVersion: PROTOCOL_VERSION }, false)
  ).commands.map((bytes) => [...bytes])

test('results reach the right callers after an expired request is dropped', () => {
  const [partition, proposal] = [new Partition(), new Proposal(1)]
  const [blocked, last] = [responder(), responder()]
  proposal.add(partition, responder(10), writeOf(1, responder(10)))
  proposal.add(partition, blocked, writeOf(2, blocked))
  proposal.add(partition, last, writeOf(3, last))
  proposal.dropExpired(10)
  expect(commandsOf(proposal)).toEqual([[2], [3]])
  proposal.complete([BLOCKED, PENDING])
  expect(partition.results).toEqual([
    [BLOCKED, blocked, writeOf(2, blocked)],
    [PENDING, last, writeOf(3, last)]
  ])
})

test('a caller that only needs the time gets a result but adds no command', () => {
  const [partition, proposal] = [new Partition(), new Proposal(1)]
  const [read, write] = [responder(), responder()]
  proposal.add(partition, read)
  expect([proposal.isEmpty, commandsOf(proposal)]).toEqual([false, []])
  proposal.add(partition, write, writeOf(1, write))
  proposal.complete([PENDING])
  expect(partition.results).toEqual([
    [PENDING, write, writeOf(1, write)],
    [DONE, read, undefined]
  ])
})
