import type { Mutant } from './mutant.ts'

/** Transactions, the commit in rounds, and the sessions that make retries safe. */
export const COMMIT_MUTANTS: readonly Mutant[] = [
  {
    id: 'M15',
    description: 'a participant does not store the decision in the session',
    detectedBy: 'test/unit/core/state/retired/commit-steps.test.ts',
    edits: [
      {
        file: 'src/core/state/two-phase-commit/transactions.ts',
        from: 'if (this.#prepared.get(id) !== undefined || !this.hasRounds)',
        to: 'if (false)'
      }
    ]
  },
  {
    id: 'M16',
    description: 'a transaction takes no read intents',
    edits: [
      {
        file: 'src/core/state/two-phase-commit/transactions.ts',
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
    id: 'M20',
    description: 'a snapshot read skips its validation round',
    edits: [
      {
        file: 'src/client/operations/transactions/read-checks.ts',
        from: 'keys.size <= 1 && scanned.length === 0',
        to: 'keys.size >= 0'
      }
    ]
  },
  {
    id: 'M21',
    description: 'revisions are counted per key and restart after a delete',
    edits: [
      {
        file: 'src/core/state/keys/keys.ts',
        from: '  { number, time, flagsCounters }: CommandContext\n): WriteEffect {\n',
        to:
          '  { time, flagsCounters }: CommandContext\n' +
          '): WriteEffect {\n' +
          '  const number = (current?.revision ?? 0) + 1\n'
      }
    ]
  },
  {
    id: 'M26',
    description: 'the client reports a write with an unknown outcome as not applied',
    edits: [
      {
        file: 'src/client/routing/calls/call.ts',
        from: 'return this.isMutation && (this.inDoubt || this.copies.length > 0)',
        to: 'return this.isMutation && this.copies.length < 0'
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
    id: 'M27',
    description: 'a session is evicted by age alone, even within the index window',
    detectedBy: 'test/unit/core/state/sessions/sessions.test.ts',
    edits: [
      {
        file: 'src/core/state/sessions/sessions.ts',
        from:
          '      if (index - session.lastUsed.index <= this.#limits.indexWindow) return\n' +
          '      if (!this.#isUnused(session, time)) return\n',
        to: '      if (time - session.lastUsed.time <= 300) return\n'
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
    id: 'M101',
    description: 'a record is forgotten before all participants have the decision',
    edits: [
      {
        file: 'src/core/two-phase-commit/round.ts',
        from: '    this.#listener.onDecided()\n',
        to:
          '    this.#listener.onDecided()\n' +
          '    this.#deps.finisher.onResolved(anchorOf(this.anchor), this.id)\n'
      }
    ]
  },
  {
    id: 'M102',
    description: 'a decision is applied to any prepared part of the same session',
    edits: [
      {
        file: 'src/core/state/two-phase-commit/transactions.ts',
        from:
          '    const part = this.#prepared.get(id)\n' +
          '    if (part !== undefined) this.#resolvePart(part, decision, context)',
        to:
          '    let part = this.#prepared.get(id)\n' +
          '    for (const other of this.#prepared.all()) if (other.ref.session === id.session) part ??= other\n' +
          '    if (part !== undefined) this.#resolvePart(part, decision, context)'
      }
    ]
  },
  {
    id: 'M103',
    description: 'aborting an unknown transaction stores no decision',
    edits: [
      {
        file: 'src/core/state/two-phase-commit/transactions.ts',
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
        file: 'src/core/state/two-phase-commit/transactions.ts',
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
    description: 'the staleness of an eventual read ignores the age of an intent',
    detectedBy: 'test/simulation/requests/unresolved-intents.slow.test.ts',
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
        file: 'src/core/two-phase-commit/round.ts',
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
        from: 'holders?.readers?.values().find(counts)',
        to: 'undefined'
      }
    ]
  },
  {
    id: 'M109',
    description: 'a status query shares the result of a query that was sent earlier',
    detectedBy: 'test/unit/core/two-phase-commit/resolver.test.ts',
    edits: [{ file: 'src/base/platform/rounds.ts', from: 'this.#waiting.set(key, next)', to: '' }]
  },
  {
    id: 'M110',
    description: 'the checks of a transaction ignore the intents of other transactions',
    edits: [
      {
        file: 'src/core/state/two-phase-commit/transactions.ts',
        from: 'if (isKeyCheck(check)) part ??=',
        to: 'if (isKeyCheck(check) && false) part ??='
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
    id: 'M116',
    description: 'a late copy of a forgotten transaction is reported as pending',
    detectedBy: 'test/unit/core/two-phase-commit/transaction-service.test.ts',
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
    description: 'a queued transaction reads a write that was sent before it began',
    detectedBy: 'test/unit/client/operations/key-table.test.ts',
    edits: [
      {
        file: 'src/client/operations/transactions/hand-over.ts',
        from: 'turn.ticket <= sentAfter',
        to: 'sentAfter >= 0'
      }
    ]
  },
  {
    id: 'M165',
    description: 'a session is evicted while it has an unfinished transaction',
    detectedBy: 'test/unit/core/state/retired/commit-steps.test.ts',
    edits: [
      {
        file: 'src/core/state/sessions/sessions.ts',
        from: '      if (session.pins > 0) continue\n',
        to: ''
      }
    ]
  },
  {
    id: 'M1700',
    description: 'a transaction in one entry leaves no result at its other participants',
    detectedBy: 'test/simulation/logs/requests.slow.test.ts',
    edits: [
      {
        file: 'src/core/state/one-entry-commit.ts',
        from: "i < admissions.length && result.type === 'transacted'",
        to: 'i < 0'
      }
    ]
  },
  {
    id: 'M1705',
    description: 'a transaction in one entry ignores the backup pause of a participant',
    detectedBy: 'test/simulation/logs/requests.slow.test.ts',
    edits: [
      {
        file: 'src/core/replication/writes/leader-writes.ts',
        from: 'needsTwoPhases = true',
        to: "needsTwoPhases ||= obstacle.type !== 'backup'"
      }
    ]
  },
  {
    id: 'M1820',
    description: 'closing drops a session at once, so a delayed duplicate runs again',
    detectedBy: 'test/unit/core/state/sessions/sessions.test.ts',
    edits: [
      {
        file: 'src/core/state/sessions/sessions.ts',
        from: '    this.#closed.add(session)\n    this.#changed.add(session)\n',
        to: '    this.#drop(session)\n'
      }
    ]
  },
  {
    id: 'M1821',
    description: 'a restart forgets that a session is closed',
    detectedBy: 'test/unit/core/state/sessions/sessions.test.ts',
    edits: [
      {
        file: 'src/core/state/sessions/sessions.ts',
        from: '    this.#closed.add(session)\n    this.#changed.add(session)\n',
        to: '    this.#closed.add(session)\n'
      }
    ]
  },
  {
    id: 'M2405',
    description: 'a follower ignores the intent on a key',
    detectedBy: 'test/simulation/requests/strong-reads.slow.test.ts',
    edits: [
      {
        file: 'src/core/replication/follower-reads.ts',
        from: 'view.pendingSince(key) !== undefined || ',
        to: ''
      }
    ]
  },
  {
    id: 'M2408',
    description: 'a snapshot within a log ignores intents',
    detectedBy: 'test/simulation/requests/get-many.slow.test.ts',
    edits: [
      {
        file: 'src/core/replication/multi-key-reads/get-many.ts',
        from: 'view.get(key)',
        to: 'view.peek(key)'
      }
    ]
  },
  {
    id: 'M3114',
    description: 'a write precedes a transaction that has read its key',
    detectedBy: 'test/simulation/logs/stamps.slow.test.ts',
    edits: [
      {
        file: 'src/core/replication/writes/leader-writes.ts',
        from: 'operation.stamp ?? 0',
        to: '0'
      }
    ]
  },
  {
    id: 'M3116',
    description: 'a partition closes beyond a prepared part',
    detectedBy: 'test/unit/core/state/log/stamps.test.ts',
    edits: [
      {
        file: 'src/core/state/state-machine.ts',
        from: 'this.transactions.oldestStamp',
        to: 'Infinity'
      }
    ]
  },
  {
    id: 'M7701',
    description: 'a write runs although its predecessor has not',
    detectedBy: 'test/simulation/requests/predecessors.slow.test.ts',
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
    detectedBy: 'test/simulation/requests/predecessors.slow.test.ts',
    edits: [
      {
        file: 'src/core/state/sessions/predecessors.ts',
        from: "result.type !== 'aborted' && ",
        to: ''
      }
    ]
  },
  {
    id: 'M7802',
    description: 'a copy of a PREPARE prepares its chains again',
    detectedBy: 'test/unit/core/state/round-steps.test.ts',
    edits: [
      {
        file: 'src/core/state/round-steps.ts',
        from: 'target.storeResult(admission, command.seq, isPrepare ? DONE : DECIDED)',
        to: 'if (!isPrepare) target.storeResult(admission, command.seq, DECIDED)'
      }
    ]
  },
  {
    id: 'M7803',
    description: 'a member is refused because of the writes of an earlier one',
    detectedBy: 'test/unit/core/state/round-steps.test.ts',
    edits: [
      {
        file: 'src/core/state/round-chains.ts',
        from: '!dependsOn(part, evaluation.why, earlier)',
        to: 'dependsOn.length > 0'
      }
    ]
  },
  {
    id: 'M7804',
    description: 'a member overtakes its predecessor',
    detectedBy: 'test/unit/core/state/round-steps.test.ts',
    edits: [
      {
        file: 'src/core/state/round-chains.ts',
        from: '!predecessors.every((one) => precedes(member, one))',
        to: '!precedes'
      }
    ]
  },
  {
    id: 'M7805',
    description: 'a member does not see the writes of earlier ones',
    detectedBy: 'test/simulation/requests/rounds.slow.test.ts',
    edits: [
      {
        file: 'src/core/state/round-chains.ts',
        from: 'evaluate(member, command, enter, written)',
        to: 'evaluate(member, command, enter, new Map())'
      }
    ]
  },
  {
    id: 'M7806',
    description: 'a chain applies only the last write of each key',
    detectedBy: 'test/simulation/requests/rounds.slow.test.ts',
    edits: [
      {
        file: 'src/core/state/two-phase-commit/transactions.ts',
        from: 'members !== undefined && members.length > 1',
        to: 'members !== undefined && members.length < 0'
      }
    ]
  },
  {
    id: 'M7807',
    description: 'an aborted chain aborts all its members',
    detectedBy: 'test/simulation/requests/rounds.slow.test.ts',
    edits: [
      {
        file: 'src/core/two-phase-commit/commit-rounds.ts',
        from: 'for (const { queued, why } of attempts) {',
        to: "for (const { queued, why = 'ended' } of attempts) {"
      }
    ]
  },
  {
    id: 'M7808',
    description: 'transactions with different participants share a round',
    detectedBy: 'test/simulation/requests/rounds.slow.test.ts',
    edits: [
      {
        file: 'src/core/two-phase-commit/round-queue.ts',
        from: 'keys.some((key) => taken.has(key))',
        to: 'taken.size > 0'
      }
    ]
  },
  {
    id: 'M7809',
    description: 'the next round overtakes a write that waits',
    detectedBy: 'test/simulation/requests/lock-table.slow.test.ts',
    edits: [
      {
        file: 'src/core/replication/writes/leader-writes.ts',
        from: 'intentWaits.onResolveProposed(command)',
        to: 'intentWaits.onWrite()'
      }
    ]
  },
  {
    id: 'M7813',
    description: 'DECIDE commits a chain that a participant has aborted',
    detectedBy: 'test/unit/core/state/round-steps.test.ts',
    edits: [
      {
        file: 'src/core/state/round-steps.ts',
        from: 'target.lookup(session, chain.seq) ?',
        to: 'chain.seq < 0 ?'
      }
    ]
  },
  {
    id: 'M7814',
    description: 'a chain whose record is deleted counts as aborted',
    detectedBy: 'test/unit/core/state/round-steps.test.ts',
    edits: [
      {
        file: 'src/core/state/two-phase-commit/transactions.ts',
        from: "if (this.decision(roundOf(id)).type === 'voted') return true",
        to: ''
      }
    ]
  },
  {
    id: 'M7815',
    description: 'a chain commits two requests with one idempotency key',
    detectedBy: 'test/unit/core/state/round-steps.test.ts',
    edits: [
      {
        file: 'src/core/state/round-steps.ts',
        from: 'first !== member ||',
        to: 'first === undefined ||'
      }
    ]
  },
  {
    id: 'M7816',
    description: 'a declined retry does not get the result of its idempotency key',
    detectedBy: 'test/unit/core/state/round-steps.test.ts',
    edits: [
      {
        file: 'src/core/state/two-phase-commit/transactions.ts',
        from: "before === undefined || 'by' in before ? { type: 'aborted', why } : before",
        to: "{ type: 'aborted', why }"
      }
    ]
  },
  {
    id: 'M7818',
    description: 'RESOLVE does not report a partition that has left the log',
    detectedBy: 'test/unit/core/state/round-steps.test.ts',
    edits: [
      {
        file: 'src/core/state/round-steps.ts',
        from: "if (state === undefined) result = { type: 'absent' }",
        to: ''
      }
    ]
  },
  {
    id: 'M7819',
    description: 'a recovery does not notice that a participant lacks a chain',
    detectedBy: 'test/unit/core/two-phase-commit/round-recovery.test.ts',
    edits: [
      { file: 'src/core/two-phase-commit/recovery.ts', from: '?? 0) < applied', to: '?? 0) < 0' }
    ]
  },
  {
    id: 'M7820',
    description: 'a round waits for the intent that one of its chains has met',
    detectedBy: 'test/simulation/requests/rounds.slow.test.ts',
    edits: [
      {
        file: 'src/core/replication/writes/round-writes.ts',
        from: '!isAlone || work.priority === undefined',
        to: 'work.priority === undefined'
      }
    ]
  },
  {
    id: 'M7821',
    description: 'a chain is aborted although its DECIDE may still commit',
    detectedBy: 'test/simulation/requests/rounds.slow.test.ts',
    edits: [
      {
        file: 'src/core/two-phase-commit/round.ts',
        from: "if (outcome === 'unknown') continue",
        to: ''
      }
    ]
  },
  {
    id: 'M7822',
    description: 'a transaction that finds a key held goes back to its client',
    detectedBy: 'test/simulation/requests/rounds.slow.test.ts',
    edits: [
      {
        file: 'src/core/two-phase-commit/commit-rounds.ts',
        from: 'now >= queued.repeatsUntil',
        to: 'now >= 0'
      }
    ]
  },
  {
    id: 'M7823',
    description: 'an anchor stores the presumed abort of a chain that has committed',
    detectedBy: 'test/unit/core/state/round-steps.test.ts',
    edits: [
      {
        file: 'src/core/state/two-phase-commit/transactions.ts',
        from: 'this.#prepared.get(id) !== undefined || !this.hasRounds',
        to: 'true'
      }
    ]
  },
  {
    id: 'M7811',
    description: 'a transaction runs in another anchor than its claim has named',
    detectedBy: 'test/simulation/requests/anchored-claims.slow.test.ts',
    edits: [
      {
        file: 'src/client/operations/transactions/transaction.ts',
        from: '{ ...work, idempotent, anchor: this.#anchor }',
        to: '{ ...work, idempotent, anchor: this.#anchor ?? 1 }'
      }
    ]
  },
  {
    id: 'M7943',
    description: 'a command ignores its idempotency key',
    detectedBy: 'test/simulation/requests/repeats-after-crash.slow.test.ts',
    edits: [
      {
        file: 'src/client/routing/encode-command.ts',
        from: 'call.options.once?.()',
        to: 'undefined'
      }
    ]
  },
  {
    id: 'M7945',
    description: 'a repeat gets the refusal of the first request',
    detectedBy: 'test/simulation/requests/repeats-after-crash.slow.test.ts',
    edits: [
      { file: 'src/core/state/state-machine.ts', from: "earlier.type !== 'refused'", to: 'true' }
    ]
  }
]
