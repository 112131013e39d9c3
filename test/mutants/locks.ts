import type { Mutant } from './mutant.ts'

const LOCKS = 'src/core/state/locks/locks.ts'
const COMMANDS = 'src/core/state/commands/partition-commands.ts'

const MUTANTS: readonly Mutant[] = [
  {
    id: 'M22',
    description: 'a lock entry expires even if it was renewed after the expiry was proposed',
    edits: [
      {
        file: LOCKS,
        from: 'if (entry.renewals !== renewals) {',
        to: 'if (entry.renewals + renewals < 0) {'
      }
    ]
  },
  {
    id: 'M23',
    description: 'tokens are counted per lock and restart after a release',
    edits: [
      {
        file: LOCKS,
        from: `    const token = this.#nextNumber()
    assert(token > lock.token,`,
        to: `    const token = lock.freed > 0 ? 1 : lock.token + 1
    assert(token > 0,`
      }
    ]
  },
  {
    id: 'M24',
    description: 'a retried acquire adds a second queue entry',
    edits: [
      {
        file: 'src/core/state/state-machine.ts',
        from: "if (result.type !== 'prepared' && result.type !== 'pending')",
        to: "if (!['prepared', 'pending', 'waiting'].includes(result.type))"
      }
    ]
  },
  {
    id: 'M25',
    detectedBy: 'test/unit/core/replication/locks/lock-waits.test.ts',
    description: 'a new leader reverses the queue of each lock',
    edits: [
      {
        file: 'src/core/replication/locks/lock-waits.ts',
        from: `.entries()) this.onTtlResume(lock, entry)
`,
        to: `.entries()) this.onTtlResume(lock, entry)
    const locks = new Set([...this.#replica.state.locks.entries()].map(([lock]) => lock))
    for (const { queue } of locks) queue.reverse()
`
      }
    ]
  },
  {
    id: 'M25b',
    description: 'a shared acquire overtakes the queue',
    edits: [
      {
        file: LOCKS,
        from: 'return lock.queue.length === 0 && isGrantable(lock, shared)',
        to: 'return isGrantable(lock, shared)'
      }
    ]
  },
  {
    id: 'M130',
    description: 'a fence accepts any token while the lock is held',
    edits: [
      {
        file: LOCKS,
        from: 'holders.some((entry) => entry.token === token) ?? false',
        to: 'holders.some((entry) => entry.token >= Math.min(0, token)) ?? false'
      }
    ]
  },
  {
    id: 'M131',
    description: 'a lock is released while a prepared transaction depends on it',
    edits: [
      {
        file: COMMANDS,
        from: `      const by = transactions.blockerOfLock(operation)
      return by`,
        to: `      const by = transactions.blockerOfLock({ ...operation, isInternal: true })
      return by`
      },
      {
        file: COMMANDS,
        from: 'if (transactions.blockerOfLock(entry) === undefined) locks',
        to: 'if (transactions.blockerOfLock({ ...entry, isInternal: true }) === undefined) locks'
      },
      {
        file: 'src/core/replication/partition/obstacles.ts',
        from: 'return transactions.blockerOfLock(operation)',
        to: 'return transactions.blockerOfLock({ ...operation, isInternal: true })'
      }
    ]
  },
  {
    id: 'M132',
    description: 'lock entries expire after a quarter of their TTL',
    edits: [
      {
        file: 'src/core/replication/locks/expiry-timers.ts',
        from: 'const dueAt = now + entry.ttlMs\n',
        to: 'const dueAt = now + entry.ttlMs / 4\n'
      }
    ]
  },
  {
    id: 'M750',
    detectedBy: 'test/unit/core/replication/locks/lock-waits.test.ts',
    description: 'a checkpoint shortens a lock that was renewed in the meantime',
    edits: [
      {
        file: LOCKS,
        from: 'entry?.renewals !== checkpoint.renewals',
        to: 'entry === undefined'
      }
    ]
  },
  {
    id: 'M751',
    detectedBy: 'test/unit/core/replication/locks/lock-waits.test.ts',
    description: 'a new leader uses a checkpoint from before the last renewal',
    edits: [
      {
        file: LOCKS,
        from: '    if (entry.remainingMs !== undefined) entry.remainingMs = undefined\n',
        to: ''
      }
    ]
  },
  {
    id: 'M133',
    detectedBy: 'test/unit/core/state/locks/locks.test.ts',
    description: 'a pessimistic lock that was lost still gives access to its key',
    edits: [
      {
        file: 'src/core/state/two-phase-commit/transactions.ts',
        from: 'one.isInternal && locks.isHeld(one, one.token)',
        to: 'one.isInternal && locks.hasLoggedLocks'
      }
    ]
  },
  {
    id: 'M134',
    description: 'transactions ignore the pessimistic locks of other transactions',
    edits: [
      {
        file: 'src/core/state/two-phase-commit/transactions.ts',
        from: 'if (meetsLoggedLock(this.#locks, work, ownLoggedLocks))',
        to: 'if (meetsLoggedLock(this.#locks, { checks: [], writes: [] }, ownLoggedLocks))'
      }
    ]
  }
]

export const LOCK_MUTANTS = MUTANTS.map((mutant) => ({ ...mutant, usesLockWorkload: true }))
