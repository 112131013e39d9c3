import type { Mutant } from './mutant.ts'

const STATE = 'src/core/state/two-phase-commit/transactions.ts'
const MEMBERS = 'src/core/state/two-phase-commit/round-members.ts'
const ROUNDS = 'src/core/two-phase-commit/commit-rounds.ts'
const MEMBER_TESTS = 'test/unit/core/state/two-phase-commit/round-members.test.ts'
const ROUND_TESTS = 'test/simulation/requests/rounds.slow.test.ts'

export const COMMIT_ROUND_MUTANTS: readonly Mutant[] = [
  {
    id: 'M7801',
    description: 'a participant stores no decision for the members of a round',
    detectedBy: MEMBER_TESTS,
    edits: [{ file: STATE, from: 'if (committed) this.#storeForMember(member, COMMITTED)', to: '' }]
  },
  {
    id: 'M7802',
    description: 'an aborted round ends its members',
    detectedBy: MEMBER_TESTS,
    edits: [
      {
        file: STATE,
        from: 'if (committed) this.#storeForMember(member, COMMITTED)',
        to: 'this.#storeForMember(member, decision)'
      }
    ]
  },
  {
    id: 'M7803',
    description: 'a member is refused because of the writes of an earlier one',
    detectedBy: MEMBER_TESTS,
    edits: [
      {
        file: MEMBERS,
        from: `  probe('state: a member of a round fails after an earlier one')
  return BLOCKED`,
        to: '  return own'
      }
    ]
  },
  {
    id: 'M7804',
    description: 'a member overtakes its predecessor',
    detectedBy: MEMBER_TESTS,
    edits: [
      {
        file: MEMBERS,
        from: 'own !== BLOCKED && !member.predecessors.every(precedes)',
        to: '!precedes'
      }
    ]
  },
  {
    id: 'M7805',
    description: 'a member does not see the writes of earlier ones',
    detectedBy: ROUND_TESTS,
    edits: [
      {
        file: MEMBERS,
        from: 'deps.evaluate(member, context, written)',
        to: 'deps.evaluate(member, context, new Map())'
      }
    ]
  },
  {
    id: 'M7806',
    description: 'a round applies only the last write of each key',
    detectedBy: ROUND_TESTS,
    edits: [
      {
        file: MEMBERS,
        from: 'holds: [...holds.values()], expiryTime: time, members: [...passed.values()]',
        to: 'holds: [...holds.values()], expiryTime: time'
      }
    ]
  },
  {
    id: 'M7807',
    description: 'an aborted round aborts all its members',
    detectedBy: ROUND_TESTS,
    edits: [
      {
        file: ROUNDS,
        from: 'const why = failed ? reasons.get(transactionName(member.command)) : common',
        to: 'const why = reasons.get(transactionName(member.command)) ?? common'
      }
    ]
  },
  {
    id: 'M7808',
    description: 'unrelated transactions share a round',
    detectedBy: ROUND_TESTS,
    edits: [
      {
        file: 'src/core/two-phase-commit/round-queue.ts',
        from: 'keys.some((key) => taken.has(key)) ||',
        to: 'taken.size > 0 ||'
      }
    ]
  },
  {
    id: 'M7809',
    description: 'the next round overtakes a write that waits',
    detectedBy: ROUND_TESTS,
    edits: [
      {
        file: 'src/core/replication/writes/leader-writes.ts',
        from: 'intentWaits.onResolveProposed(command)',
        to: 'intentWaits.onWrite()'
      }
    ]
  },
  {
    id: 'M7810',
    description: 'two rounds always abort each other',
    detectedBy: ROUND_TESTS,
    edits: [
      {
        file: 'src/core/replication/partition/obstacles.ts',
        from: 'rankOf(id) < rankOf(ref)',
        to: 'rankOf(id) < -Infinity'
      }
    ]
  },
  {
    id: 'M7811',
    description: 'a transaction that has queued behind another takes its keys exclusively',
    detectedBy: ROUND_TESTS,
    edits: [
      {
        file: 'src/client/transactions/transaction-callback.ts',
        from: "const modes = why === 'behind' &&",
        to: 'const modes = number < 0 &&'
      }
    ]
  },
  {
    id: 'M7812',
    description: 'only its round finds that a member follows an aborted transaction',
    detectedBy: ROUND_TESTS,
    edits: [
      { file: ROUNDS, from: 'of queue.takeOutOfOrder())', to: 'of queue.waiting.slice(0, 0))' }
    ]
  }
]
