import type { Mutant } from './mutant.ts'

const BUSY_KEYS = 'test/simulation/requests/busy-keys.slow.test.ts'
const WRITE_ORDER = 'test/simulation/client/write-order.slow.test.ts'

export const ROUTING_MUTANTS: readonly Mutant[] = [
  {
    id: 'M26',
    description: 'the client reports a write with an unknown outcome as not applied',
    edits: [
      {
        file: 'src/client/routing/calls/call.ts',
        from: 'return isMutation(call) && (call.inDoubt || call.copies.length > 0)',
        to: 'return isMutation(call) && call.copies.length < 0'
      }
    ]
  },
  {
    id: 'M26b',
    description: 'a leader that steps down rejects proposals that it has already appended',
    edits: [
      {
        file: 'src/core/replication/log/log-replica.ts',
        from: 'proposal.respondAll(replyFor)',
        to: 'proposal.respondAll((group) => this.get(group)?.notLeader() ?? replyFor(group))'
      }
    ]
  },
  {
    id: 'M28',
    description: 'each retry of a command gets a new sequence number',
    edits: [
      {
        file: 'src/client/routing/dispatch.ts',
        from: 'call.body ??= this.#encode(call, route)',
        to: 'if (call.ticket || !call.body) call.body = this.#encode(call, route)'
      }
    ]
  },
  {
    id: 'M7701',
    description: 'a write runs although its predecessor has not',
    edits: [
      {
        file: 'src/core/state/sessions/predecessors.ts',
        from: 'if (predecessors === undefined) return false',
        to: 'if (predecessors === undefined || group > 0) return false'
      }
    ]
  },
  {
    id: 'M7702',
    description: 'an aborted predecessor counts as having run',
    edits: [
      {
        file: 'src/core/state/sessions/predecessors.ts',
        from: "result.type !== 'aborted' && ",
        to: ''
      }
    ]
  },
  {
    id: 'M7703',
    description: 'a commit in one entry ignores its predecessors',
    detectedBy: WRITE_ORDER,
    edits: [
      {
        file: 'src/core/state/one-entry-commit.ts',
        from: 'isEarly ? BLOCKED',
        to: 'isEarly && seq < 0 ? BLOCKED'
      }
    ]
  },
  {
    id: 'M7704',
    description: 'a transaction that reads does not wait for earlier writes of its keys',
    detectedBy: WRITE_ORDER,
    edits: [
      {
        file: 'src/client/operations/order/write-order.ts',
        from: 'writesOf(steps).length === 0 || readsOf(steps).length > 0',
        to: 'readsOf(steps).length < 0'
      }
    ]
  },
  {
    id: 'M7705',
    description: 'a client chooses the anchor in a cluster of version 6',
    detectedBy: BUSY_KEYS,
    edits: [
      {
        file: 'src/client/routing/leader-cache.ts',
        from: 'map.clusterVersion >= ANY_ANCHOR_SINCE',
        to: 'ANY_ANCHOR_SINCE > 0'
      }
    ]
  },
  {
    id: 'M7706',
    description: 'a transaction that prepares in order is anchored at its busy key',
    detectedBy: 'test/unit/client/operations/transactions/transaction.test.ts',
    edits: [
      {
        file: 'src/client/operations/transactions/transaction-retries.ts',
        from: 'inOrder ? undefined : busyKeys',
        to: 'busyKeys'
      }
    ]
  }
]
