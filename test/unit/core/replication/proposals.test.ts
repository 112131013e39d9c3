import { expect, test } from 'vitest'
import type { Responder } from '../../../../src/core/replication/commands.ts'
import { Proposal } from '../../../../src/core/replication/proposals.ts'

function responder(replies: string[], name: string, deadline = Infinity): Responder {
  return {
    respond: ({ outcome, applied }) => replies.push(`${name} ${outcome} ${applied}`),
    isExpired: (now) => now >= deadline
  }
}

test('results reach the right callers after an expired request is dropped', () => {
  const replies: string[] = []
  const proposal = new Proposal()
  proposal.add(Uint8Array.of(1), responder(replies, 'expired', 10))
  const blocked = responder(replies, 'blocked')
  proposal.add(Uint8Array.of(2), blocked)
  proposal.add(Uint8Array.of(3), responder(replies, 'last'))
  proposal.dropExpired(10)
  expect(proposal.commands).toEqual([Uint8Array.of(2), Uint8Array.of(3)])
  proposal.index = 7
  const by = { lockedKey: Uint8Array.of(0) }
  const retries: unknown[] = []
  const results = [
    { type: 'blocked', by },
    { type: 'result', result: { type: 'pending' } }
  ] as const
  proposal.complete(results, (...retry) => retries.push(retry))
  expect(retries).toEqual([[by, Uint8Array.of(2), blocked]])
  expect(replies).toEqual(['last ok 7'])
})

test('an empty proposal reports the index of its entry', () => {
  const replies: string[] = []
  const proposal = Proposal.empty(responder(replies, 'read'))
  proposal.index = 7
  proposal.complete([], () => expect.unreachable())
  expect(replies).toEqual(['read ok 7'])
})
