import type { Mutant } from './mutant.ts'

export const CLIENT_MUTANTS: readonly Mutant[] = [
  {
    id: 'M26',
    description: 'the client tells of a change that may have happened as of one that did not',
    edits: [
      {
        file: 'src/routing/call.ts',
        from: 'return isMutation(call) && (call.inDoubt || call.copies.length > 0)',
        to: 'return isMutation(call) && call.copies.length < 0'
      }
    ]
  },
  {
    id: 'M26b',
    description: 'a leader that steps down refuses what it had appended',
    edits: [
      {
        file: 'src/replication/replica.ts',
        from: 'proposal.respondAll(unknown(message))',
        to: 'proposal.respondAll(this.notLeader())'
      }
    ]
  },
  {
    id: 'M28',
    description: 'numbers each copy of a command anew',
    edits: [
      {
        file: 'src/routing/dispatch.ts',
        from: 'call.body ??= this.#encode(call, route)',
        to: 'if (call.ticket || !call.body) call.body = this.#encode(call, route)'
      }
    ]
  }
]
