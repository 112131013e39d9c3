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
        from: 'if (!commitsAnyway(request, predecessors)) return false',
        to: ''
      }
    ]
  },
  {
    id: 'M7711',
    description: 'a coordinator decides a transaction before its predecessor',
    detectedBy: WRITE_ORDER,
    edits: [
      {
        file: 'src/core/two-phase-commit/commit-rounds.ts',
        from: 'this.predecessorWaits.expect(command)',
        to: ''
      }
    ]
  },
  {
    id: 'M7712',
    description: 'a single write does not wait for a predecessor that awaits its votes',
    detectedBy: WRITE_ORDER,
    edits: [
      {
        file: 'src/core/replication/replica.ts',
        from: 'transactions.submitInOrder(this, write)',
        to: 'write.submit(write)'
      }
    ]
  },
  {
    id: 'M7713',
    description: 'a key that the writes of a client share does not become their anchor',
    detectedBy: WRITE_ORDER,
    edits: [
      {
        file: 'src/client/operations/order/write-order.ts',
        from: 'if (link.previous) this.#context.busyKeys',
        to: 'if (link.hash < 0) this.#context.busyKeys'
      }
    ]
  },
  {
    id: 'M7714',
    description: 'a write times out behind earlier ones that make progress',
    detectedBy: WRITE_ORDER,
    edits: [
      {
        file: 'src/client/operations/order/write-order.ts',
        from: 'link.chain.progressAt = this.#busyAt',
        to: 'link.chain.progressAt = 0'
      }
    ]
  },
  {
    id: 'M7715',
    description: 'progress on any key restarts the timeout of a waiting write',
    detectedBy: WRITE_ORDER,
    edits: [
      {
        file: 'src/client/operations/order/write-order.ts',
        from: 'follower.madeAt : write.progressAt',
        to: 'follower.madeAt : Math.max(follower.madeAt, this.#busyAt)'
      }
    ]
  },
  {
    id: 'M7716',
    description: 'the window of early attempts does not grow',
    detectedBy: WRITE_ORDER,
    edits: [
      {
        file: 'src/client/operations/order/write-order.ts',
        from: 'WINDOW_GROWTH * follower.streak',
        to: '0 * WINDOW_GROWTH'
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
    description: 'the third attempt of a transaction leaves its busy key',
    detectedBy: 'test/unit/client/operations/transactions/transaction.test.ts',
    edits: [
      {
        file: 'src/client/operations/transactions/transaction-retries.ts',
        from: 'const busyKey = busyKeys',
        to: 'const busyKey = inOrder ? undefined : busyKeys'
      }
    ]
  }
]
