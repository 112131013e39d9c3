import type { Mutant } from './mutant.ts'
import { JOIN_BEGUN_ROUND } from './rounds.ts'

const STATE = 'src/core/state/two-phase-commit/transactions.ts'
const COORDINATOR = 'src/core/two-phase-commit/version-6/coordinator.ts'
const ROUND = 'src/core/two-phase-commit/round.ts'

export const TRANSACTION_MUTANTS: readonly Mutant[] = [
  {
    id: 'M15',
    detectedBy: 'test/unit/core/state/two-phase-commit/transactions.test.ts',
    description: 'a participant does not store the decision in the session',
    edits: [
      {
        file: STATE,
        from: 'if (this.#prepared.get(id) !== undefined || !this.hasRounds)',
        to: 'if (false)'
      }
    ]
  },
  {
    id: 'M15b',
    detectedBy: 'test/unit/core/state/two-phase-commit/transactions.test.ts',
    description: 'the anchor does not store the result of a committed transaction',
    edits: [
      {
        file: STATE,
        from: `    this.#sessions.storeDecision(id, result, context)
    return result
`,
        to: '    return result\n'
      }
    ]
  },
  {
    id: 'M16',
    description: 'a transaction takes no read intents',
    edits: [
      {
        file: STATE,
        from: 'holds: [...reads.values(), ...written.values()]',
        to: 'holds: [...reads.values(), ...written.values()].slice(reads.size)'
      }
    ]
  },
  {
    id: 'M17',
    description: 'a strong read ignores intents',
    edits: [
      {
        file: 'src/core/replication/reads/leader-reads.ts',
        from: 'const read = view.get(key, holder)',
        to: 'const read = view.peek(key)'
      }
    ]
  },
  {
    id: 'M18',
    description: 'a transaction whose record is gone is treated as aborted',
    edits: [
      {
        file: 'src/core/two-phase-commit/transaction-service.ts',
        from: "return result.type === 'gone' ? 'unknown' : (decisionOf(result) ?? 'unknown')",
        to: "return decisionOf(result) ?? 'unknown'"
      }
    ]
  },
  {
    id: 'M19',
    detectedBy: 'test/unit/core/state/two-phase-commit/transactions.test.ts',
    description: 'a commit ignores the state of the record',
    edits: [
      {
        file: STATE,
        from: "if (record?.state !== 'pending' || record.term !== term || part === undefined) {",
        to: 'if (record === undefined || (term < 0 && part === undefined)) {'
      },
      {
        file: STATE,
        from: '    this.#resolvePart(part, COMMITTED, context)\n',
        to: '    if (part !== undefined) this.#resolvePart(part, COMMITTED, context)\n'
      },
      {
        file: STATE,
        from: 'votes: [part.vote, ...votes] }',
        to: 'votes: part === undefined ? votes : [part.vote, ...votes] }'
      }
    ]
  },
  {
    id: 'M19b',
    detectedBy: 'test/unit/core/two-phase-commit/coordinator.test.ts',
    description: 'a coordinator commits a pending record of an earlier term',
    edits: [
      {
        file: STATE,
        from: "record?.state !== 'pending' || record.term !== term || part === undefined",
        to: "record?.state !== 'pending' || part === undefined || term < 0"
      },
      {
        file: 'src/core/two-phase-commit/record-finisher.ts',
        from: "{ type: 'abort', why: 'ended', knownApplied: 0 }",
        to: "{ type: 'commit', term: anchor.term, votes: [] }"
      }
    ]
  },
  {
    id: 'M20',
    description: 'a snapshot read skips its validation round',
    edits: [
      {
        file: 'src/client/operations/transactions/consistent-get.ts',
        from: 'if (isAtomic) done(',
        to: 'if (reads.size >= 0) done('
      }
    ]
  },
  {
    id: 'M20b',
    detectedBy: 'test/unit/client/operations/transactions/consistent-get.test.ts',
    description: 'a key created and deleted between two reads counts as unchanged',
    edits: [
      {
        file: 'src/client/operations/transactions/consistent-get.ts',
        from: 'record === undefined && absentSince > applied',
        to: 'record === undefined && absentSince < 0 && applied < 0'
      }
    ]
  },
  {
    id: 'M21',
    description: 'revisions are counted per key and restart after a delete',
    edits: [
      {
        file: 'src/core/state/keys/keys.ts',
        from: `  { number, time, flagsCounters }: CommandContext
): WriteEffect {
`,
        to: `  { time, flagsCounters }: CommandContext
): WriteEffect {
  const number = (current?.revision ?? 0) + 1
`
      }
    ]
  },
  {
    id: 'M101',
    description: 'a record is forgotten before all participants have the decision',
    edits: [
      {
        file: ROUND,
        from: '    this.#listener.onDecided()\n',
        to: `    this.#listener.onDecided()
    this.#deps.finisher.onResolved(anchorOf(this.anchor), this.id)
`
      }
    ]
  },
  {
    id: 'M102',
    description: 'a decision is applied to any prepared part of the same session',
    edits: [
      {
        file: STATE,
        from: `    const part = this.#prepared.get(id)
    if (part !== undefined) this.#resolvePart(part, decision, context)`,
        to: `    let part = this.#prepared.get(id)
    for (const other of this.#prepared.all()) if (other.ref.session === id.session) part ??= other
    if (part !== undefined) this.#resolvePart(part, decision, context)`
      }
    ]
  },
  {
    id: 'M103',
    description: 'aborting an unknown transaction stores no decision',
    edits: [
      {
        file: STATE,
        from: "storeDecision(id, { type: 'aborted', why }, context)\n      ? ABORTED",
        to: 'mayBeEvicted(id, { knownApplied, index: 0 }) === false\n      ? ABORTED'
      }
    ]
  },
  {
    id: 'M104',
    description: 'an abort overrides a commit',
    edits: [
      {
        file: STATE,
        from: "if (record?.state === 'pending') {",
        to: "if (record !== undefined && record.state !== 'aborted') {"
      }
    ]
  },
  {
    id: 'M105',
    description: 'a session read at a follower ignores intents',
    edits: [
      {
        file: 'src/core/replication/follower-reads.ts',
        from: 'const record = view.get(key)',
        to: 'const record = replica.isLeader ? view.get(key) : view.peek(key)'
      }
    ]
  },
  {
    id: 'M106',
    detectedBy: 'test/simulation/requests/unresolved-intents.slow.test.ts',
    description: 'the staleness of an eventual read ignores the age of an intent',
    edits: [
      {
        file: 'src/core/replication/follower-reads.ts',
        from: 'this.msSince(pendingSince)',
        to: '0'
      }
    ]
  },
  {
    id: 'M107',
    description: 'the anchor commits without the vote of the last participant',
    edits: [
      {
        file: ROUND,
        from: 'this.#awaited += logs.length',
        to: 'this.#awaited += Math.min(1, logs.length)'
      }
    ]
  },
  {
    id: 'M108',
    description: 'writes ignore read intents',
    edits: [
      {
        file: 'src/core/state/two-phase-commit/intents.ts',
        from: 'for (const reader of holders.readers ?? []) return reader',
        to: ''
      }
    ]
  },
  {
    id: 'M109',
    detectedBy: 'test/unit/core/two-phase-commit/resolver.test.ts',
    description: 'a status query shares the result of a query that was sent earlier',
    edits: [JOIN_BEGUN_ROUND]
  },
  {
    id: 'M110',
    description: 'the checks of a transaction ignore the intents of other transactions',
    edits: [
      {
        file: STATE,
        from: "(this.#blocker(keyChecks, 'read') ?? this.#blocker(writes, 'write'))?.ref",
        to: "(keyChecks.length < 0 ? undefined : this.#blocker(writes, 'write'))?.ref"
      }
    ]
  },
  {
    id: 'M111',
    description: 'a read that finds the record pending takes the new value',
    edits: [
      {
        file: 'src/core/replication/two-phase-commit/intent-waits.ts',
        from: 'callbacks.answer(conflict.old)',
        to: "callbacks.answer(status === 'pending' ? intent.next : conflict.old)"
      }
    ]
  },
  {
    id: 'M112',
    description: 'a participant aborts its part without a decision from the anchor',
    edits: [
      {
        file: 'src/core/two-phase-commit/resolver.ts',
        from: 'if (decision === undefined) {',
        to: 'if (group < 0) {'
      }
    ]
  },
  {
    id: 'M113',
    detectedBy: 'test/unit/core/two-phase-commit/coordinator.test.ts',
    description: 'DECIDE is sent with the first vote, and forgets the other participants',
    edits: [
      {
        file: COORDINATOR,
        from: 'if (votes.length < running.others.length) return',
        to: 'if (votes.length < running.others.length && !running.isAnchorLast) return'
      }
    ]
  },
  {
    id: 'M114',
    detectedBy: 'test/unit/core/two-phase-commit/coordinator.test.ts',
    description: 'DECIDE leaves no record',
    edits: [
      {
        file: STATE,
        from: 'this.#records.set({ id, term,',
        to: 'void ({ id, term,'
      }
    ]
  },
  {
    id: 'M115',
    detectedBy: 'test/unit/core/two-phase-commit/coordinator.property.test.ts',
    description: 'a refused DECIDE counts as an abort',
    edits: [
      {
        file: COORDINATOR,
        from: `outcome)
      else this.#abort(running, abortReasonOf(outcome))`,
        to: `outcome)
      else this.#onDecided(running, { type: 'result', result: { type: 'gone' }, applied: 0 })`
      }
    ]
  },
  {
    id: 'M116',
    detectedBy: 'test/unit/core/two-phase-commit/transaction-service.test.ts',
    description: 'a late copy of a forgotten transaction is reported as pending',
    edits: [
      {
        file: 'src/core/two-phase-commit/transaction-service.ts',
        from: 'state.transactions.mayHaveForgotten(id, at) ? outcome : ',
        to: ''
      }
    ]
  },
  {
    id: 'M117',
    description: 'a read returns the old value while the RESOLVE of a commit is deferred',
    edits: [
      {
        file: 'src/core/replication/two-phase-commit/intent-waits.ts',
        from: "operation.committed ? 'committed' : 'aborted'",
        to: "'aborted'"
      }
    ]
  },
  {
    id: 'M118',
    detectedBy: 'test/unit/client/operations/transactions/key-queues.slow.test.ts',
    description: 'a queued transaction reads a write that was sent before it began',
    edits: [
      {
        file: 'src/client/operations/transactions/key-queues.ts',
        from: 'slot.ticket <= lastWrite.sentAfter ? lastWrite : undefined',
        to: 'lastWrite'
      }
    ]
  }
]
