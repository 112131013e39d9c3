import type { Mutant } from './mutant.ts'

const STATE = 'src/core/state/two-phase-commit/transactions.ts'
const CHAINS = 'src/core/state/round-chains.ts'
const STEPS = 'src/core/state/round-steps.ts'
const WRITES = 'src/core/replication/writes/round-writes.ts'
const ROUNDS = 'src/core/two-phase-commit/commit-rounds.ts'
const ROUND = 'src/core/two-phase-commit/round.ts'
const QUEUE = 'src/core/two-phase-commit/round-queue.ts'
const RECOVERY = 'src/core/two-phase-commit/recovery.ts'
const STEP_TESTS = 'test/unit/core/state/round-steps.test.ts'
const RECOVERY_TESTS = 'test/unit/core/two-phase-commit/round-recovery.test.ts'
const ROUND_TESTS = 'test/simulation/requests/rounds.slow.test.ts'

export const COMMIT_ROUND_MUTANTS: readonly Mutant[] = [
  {
    id: 'M7801',
    description: 'a PREPARE of version 6 runs after a round',
    detectedBy: STEP_TESTS,
    edits: [{ file: STATE, from: "if (this.hasRounds) return aborted('ended')", to: '' }]
  },
  {
    id: 'M7802',
    description: 'a copy of a PREPARE prepares its chains again',
    detectedBy: STEP_TESTS,
    edits: [
      {
        file: STEPS,
        from: 'target.storeResult(admission, command.seq, isPrepare ? DONE : DECIDED)',
        to: 'if (!isPrepare) target.storeResult(admission, command.seq, DECIDED)'
      }
    ]
  },
  {
    id: 'M7803',
    description: 'a member is refused because of the writes of an earlier one',
    detectedBy: STEP_TESTS,
    edits: [
      {
        file: CHAINS,
        from: '!dependsOn(part, evaluation.why, earlier)',
        to: 'dependsOn.length > 0'
      }
    ]
  },
  {
    id: 'M7804',
    description: 'a member overtakes its predecessor',
    detectedBy: STEP_TESTS,
    edits: [
      { file: CHAINS, from: '!predecessors.every((one) => precedes(member, one))', to: '!precedes' }
    ]
  },
  {
    id: 'M7805',
    description: 'a member does not see the writes of earlier ones',
    detectedBy: ROUND_TESTS,
    edits: [
      {
        file: CHAINS,
        from: 'evaluate(member, command, enter, written)',
        to: 'evaluate(member, command, enter, new Map())'
      }
    ]
  },
  {
    id: 'M7806',
    description: 'a chain applies only the last write of each key',
    detectedBy: ROUND_TESTS,
    edits: [
      {
        file: STATE,
        from: 'members !== undefined && members.length > 1',
        to: 'members !== undefined && members.length < 0'
      }
    ]
  },
  {
    id: 'M7807',
    description: 'an aborted chain aborts all its members',
    detectedBy: ROUND_TESTS,
    edits: [
      {
        file: ROUNDS,
        from: 'why !== undefined && follows.length === 0\n',
        to: 'follows.length === 0\n'
      }
    ]
  },
  {
    id: 'M7808',
    description: 'transactions with different participants share a round',
    detectedBy: ROUND_TESTS,
    edits: [{ file: QUEUE, from: 'keys.some((key) => taken.has(key))', to: 'taken.size > 0' }]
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
    description: 'two chains always abort each other',
    detectedBy: ROUND_TESTS,
    edits: [{ file: WRITES, from: 'rankOf(id) < rankOf(other)', to: 'rankOf(id) < -Infinity' }]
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
      { file: ROUNDS, from: 'of queue.hopeless(now))', to: 'of queue.all.slice(0, 0 * now))' }
    ]
  },
  {
    id: 'M7813',
    description: 'DECIDE commits a chain that a participant has aborted',
    detectedBy: STEP_TESTS,
    edits: [{ file: STEPS, from: 'target.lookup(session, chain.seq) ?', to: 'chain.seq < 0 ?' }]
  },
  {
    id: 'M7814',
    description: 'a chain whose record is deleted counts as aborted',
    detectedBy: STEP_TESTS,
    edits: [
      { file: STATE, from: "if (this.#decision(roundOf(id)).type === 'voted') return true", to: '' }
    ]
  },
  {
    id: 'M7815',
    description: 'a chain commits two requests with one idempotency key',
    detectedBy: STEP_TESTS,
    edits: [{ file: STEPS, from: 'first !== member ||', to: 'first === undefined ||' }]
  },
  {
    id: 'M7816',
    description: 'a declined retry does not get the result of its idempotency key',
    detectedBy: STEP_TESTS,
    edits: [
      {
        file: STATE,
        from: "before === undefined || 'by' in before ? { type: 'aborted', why } : before",
        to: "{ type: 'aborted', why }"
      }
    ]
  },
  {
    id: 'M7817',
    description: 'a round commits a transaction whose record of version 6 is pending',
    detectedBy: STEP_TESTS,
    edits: [
      { file: STEPS, from: 'if (transactions.record(member) !== undefined) return BLOCKED', to: '' }
    ]
  },
  {
    id: 'M7818',
    description: 'RESOLVE does not report a partition that has left the log',
    detectedBy: STEP_TESTS,
    edits: [{ file: STEPS, from: "if (state === undefined) result = { type: 'absent' }", to: '' }]
  },
  {
    id: 'M7819',
    description: 'a recovery does not notice that a participant lacks a chain',
    detectedBy: RECOVERY_TESTS,
    edits: [{ file: RECOVERY, from: '?? 0) < applied', to: '?? 0) < 0' }]
  },
  {
    id: 'M7820',
    description: 'a round waits for the intent that one of its chains has met',
    detectedBy: ROUND_TESTS,
    edits: [
      {
        file: WRITES,
        from: ': operation.chains.length === 1\n\nfunction vote',
        to: ': true\n\nfunction vote'
      }
    ]
  },
  {
    id: 'M7821',
    description: 'a chain is aborted although its DECIDE may still commit',
    detectedBy: ROUND_TESTS,
    edits: [{ file: ROUND, from: "if (outcome === 'unknown') continue", to: '' }]
  },
  {
    id: 'M7822',
    description: 'a transaction that finds a key held goes back to its client',
    detectedBy: ROUND_TESTS,
    edits: [
      {
        file: ROUNDS,
        from: 'now >= queued.repeatsUntil',
        to: 'now >= 0'
      }
    ]
  },
  {
    id: 'M7823',
    description: 'an anchor stores the presumed abort of a chain that has committed',
    detectedBy: STEP_TESTS,
    edits: [
      { file: STATE, from: 'this.#prepared.get(id) !== undefined || !this.hasRounds', to: 'true' }
    ]
  },
  {
    id: 'M7824',
    description: 'a round on busy keys begins before the callers of the last one are back',
    detectedBy: ROUND_TESTS,
    edits: [{ file: ROUNDS, from: 'Math.min(sizeBefore, ROUND_MEMBERS_MAX / 2)', to: '0' }]
  },
  {
    id: 'M7825',
    description: 'rounds keep waiting for callers that come too late',
    detectedBy: ROUND_TESTS,
    edits: [{ file: ROUNDS, from: 'WITHOUT_WAIT = 16', to: 'WITHOUT_WAIT = 0' }]
  },
  {
    id: 'M7826',
    description: 'a suspension of the machine lengthens the wait for callers',
    detectedBy: ROUND_TESTS,
    edits: [{ file: ROUNDS, from: 'startedAt, LOCAL_COMMIT_MS)', to: 'startedAt)' }]
  }
]
