import { expect, test } from 'vitest'
import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import { decodeCommand } from '../../../../src/base/protocol/commands/command.ts'
import type { CallOperation, CallOutcome } from '../../../../src/client/routing/calls/types.ts'
import { OneNode } from '../one-node.ts'

// The outcome of a transaction must remain available after its client has timed out.

const KEY = utf8('a')
const TRANSACT: CallOperation = {
  kind: 'transact',
  checks: [],
  writes: [{ type: 'delete', key: KEY }]
}
const DELETE: CallOperation = { kind: 'mutate', operation: { type: 'delete', key: KEY } }

function call(node: OneNode, operation: CallOperation, timeoutMs: number): CallOutcome {
  let result: CallOutcome | undefined
  node.driver.call(operation, { timeoutMs }, (outcome) => {
    result = outcome
  })
  node.run(timeoutMs + 50)
  if (result === undefined) throw new Error('the call did not complete')
  return result
}

/** The session fields of the last mutation that `node` received. */
function lastTicket(node: OneNode): { session: string; seq: number; ackedUpTo: number } {
  const request = node.requests.findLast(({ kind }) => kind === 'mutate')
  const { session, seq, ackedUpTo } = decodeCommand(request?.body ?? new Uint8Array(0))
  return { session, seq, ackedUpTo }
}

function startNode(): OneNode {
  const node = new OneNode()
  node.driver.start(() => {})
  node.run(100)
  call(node, DELETE, 100)
  return node
}

test('no later command acknowledges a transaction with an unknown outcome', () => {
  const node = startNode()
  node.silent = true
  const unknown = call(node, TRANSACT, 500)
  const { session, seq } = lastTicket(node)
  expect(unknown).toMatchObject({
    ok: false,
    failure: { outcome: 'unknown' },
    id: { session, seq, anchor: 1 }
  })
  node.silent = false
  call(node, DELETE, 2_000)
  const next = lastTicket(node)
  expect(next.session).not.toBe(session)
  expect(next).toMatchObject({ seq: 1, ackedUpTo: 0 })
})

test('at most one session per minute is abandoned', () => {
  const node = startNode()
  node.silent = true
  call(node, TRANSACT, 500)
  call(node, TRANSACT, 500)
  const second = lastTicket(node)
  node.silent = false
  call(node, DELETE, 2_000)
  expect(lastTicket(node)).toEqual({ session: second.session, seq: 2, ackedUpTo: 1 })
  node.run(60_000)
  node.silent = true
  call(node, TRANSACT, 500)
  node.silent = false
  call(node, DELETE, 2_000)
  expect(lastTicket(node).session).not.toBe(second.session)
})

test('a plain write with an unknown outcome keeps the session', () => {
  const node = startNode()
  const { session, seq } = lastTicket(node)
  node.silent = true
  call(node, DELETE, 500)
  node.silent = false
  call(node, DELETE, 2_000)
  expect(lastTicket(node)).toEqual({ session, seq: seq + 2, ackedUpTo: seq + 1 })
})

/** Returns once the timeout of a write with a waiter has passed without a reply. */
function startOverdue() {
  const node = startNode()
  const waiter = { isAbandoned: false }
  const outcomes: CallOutcome[] = []
  node.silent = true
  node.driver.call(DELETE, { timeoutMs: 500, waiter }, (outcome) => outcomes.push(outcome))
  const ticket = lastTicket(node)
  node.run(1_000)
  return { node, waiter, outcomes, ticket }
}

test('an overdue write keeps its sequence number, and later ones use another session', () => {
  const { node, outcomes, ticket } = startOverdue()
  node.silent = false
  node.run(10_000)
  expect([outcomes, lastTicket(node)]).toMatchObject([[{ ok: true }], ticket])
  call(node, DELETE, 100)
  expect(lastTicket(node).session).not.toBe(ticket.session)
})

test('an overdue write ends when its waiter has gone', () => {
  const { node, waiter, outcomes } = startOverdue()
  node.run(300_000)
  expect(outcomes).toEqual([])
  waiter.isAbandoned = true
  node.run(10_000)
  expect(outcomes).toMatchObject([{ failure: { outcome: 'unknown' } }])
})

test('an overdue write that is refused for minutes has an unknown outcome', () => {
  const { node, outcomes } = startOverdue()
  node.silent = false
  node.rejections = Number.POSITIVE_INFINITY
  node.run(100_000)
  expect(outcomes).toEqual([])
  node.run(100_000)
  expect(outcomes).toMatchObject([{ failure: { outcome: 'unknown' } }])
})
