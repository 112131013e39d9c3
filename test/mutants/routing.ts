import type { Mutant } from './mutant.ts'

export const ROUTING_MUTANTS: readonly Mutant[] = [
  {
    id: 'M26',
    description: 'the client reports a write with an unknown outcome as not applied',
    edits: [
      {
        file: 'src/client/routing/call.ts',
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
  }
]
