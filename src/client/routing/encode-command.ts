import { assert } from '../../base/platform/assert.ts'
import { encodeCommand } from '../../base/protocol/commands/command.ts'
import type { GroupId } from '../../base/protocol/ids.ts'
import type { Call } from './calls/call.ts'
import type { Ticket } from './calls/session.ts'
import type { LeaderCache } from './leader-cache.ts'

/** The body of a mutation's requests. */
export function encodeCommandOf(call: Call, ticket: Ticket, leaders: LeaderCache): Uint8Array {
  const knownAppliedOf = (group: GroupId): number => {
    const latest = leaders.of(group).knownApplied ?? 0
    const hasSession = ticket.groups.length > 1 || ticket.groups[0] === group
    return hasSession ? ticket.session.knownApplied(ticket, group, latest) : latest
  }
  const operation = operationOf(call, knownAppliedOf)
  return encodeCommand({
    session: ticket.session.id,
    seq: ticket.seq,
    ackedUpTo: ticket.ackedUpTo,
    knownApplied: knownAppliedOf(ticket.groups[0] as GroupId),
    operation,
    barrier: call.options.barrier,
    once: call.plan === undefined ? call.options.once?.() : undefined
  })
}

function operationOf({ operation, plan }: Call, knownAppliedOf: (group: GroupId) => number) {
  if ('operation' in operation) return operation.operation
  assert(
    operation.kind === 'transact' && plan !== undefined,
    `expected a write or a planned transaction, got a ${operation.kind} call`
  )
  const { idempotent, priority, allowsLowDisk = false, hasOneResult = false } = operation
  const parts = plan.map(({ group, checks, writes }) => {
    return { group, knownApplied: knownAppliedOf(group), checks, writes, priority }
  })
  return {
    type: 'transact',
    parts,
    allowsLowDisk,
    hasOneResult,
    ...(idempotent && { idempotent })
  } as const
}
