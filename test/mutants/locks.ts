import type { Mutant } from './mutant.ts'

/** Locks, fences and leased keys. */
export const LOCK_MUTANTS: readonly Mutant[] = [
  {
    id: 'M22',
    description: 'a lock entry expires even if it was renewed after the expiry was proposed',
    usesLockWorkload: true,
    edits: [
      {
        file: 'src/core/state/locks/locks.ts',
        from: 'if (entry.renewals !== renewals) {',
        to: 'if (entry.renewals + renewals < 0) {'
      }
    ]
  },
  {
    id: 'M23',
    description: 'tokens are counted per lock and restart after a release',
    usesLockWorkload: true,
    edits: [
      {
        file: 'src/core/state/locks/locks.ts',
        from: '    const token = this.#nextNumber()\n    assert(token > lock.token,',
        to: '    const token = lock.freed > 0 ? 1 : lock.token + 1\n    assert(token > 0,'
      }
    ]
  },
  {
    id: 'M24',
    description: 'a retried acquire adds a second queue entry',
    usesLockWorkload: true,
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
    description: 'a new leader reverses the queue of each lock',
    detectedBy: 'test/unit/core/replication/locks/lock-waits.test.ts',
    usesLockWorkload: true,
    edits: [
      {
        file: 'src/core/replication/locks/lock-waits.ts',
        from: '.entries()) this.onTtlResume(lock, entry)\n',
        to:
          '.entries()) this.onTtlResume(lock, entry)\n' +
          '    const locks = new Set([...this.#replica.state.locks.entries()].map(([lock]) => lock))\n' +
          '    for (const { queue } of locks) queue.reverse()\n'
      }
    ]
  },
  {
    id: 'M25b',
    description: 'a shared acquire overtakes the queue',
    usesLockWorkload: true,
    edits: [
      {
        file: 'src/core/state/locks/locks.ts',
        from: 'return lock.queue.length === 0 && isGrantable(lock, shared)',
        to: 'return isGrantable(lock, shared)'
      }
    ]
  },
  {
    id: 'M130',
    description: 'a fence accepts any token while the lock is held',
    usesLockWorkload: true,
    edits: [
      {
        file: 'src/core/state/locks/locks.ts',
        from: 'holders.some((entry) => entry.token === token) ?? false',
        to: 'holders.some((entry) => entry.token >= Math.min(0, token)) ?? false'
      }
    ]
  },
  {
    id: 'M131',
    description: 'a lock is released while a prepared transaction depends on it',
    usesLockWorkload: true,
    edits: [
      {
        file: 'src/core/state/commands/partition-commands.ts',
        from: '      const by = transactions.blockerOfLock(operation)\n      return by',
        to:
          '      const by = transactions.blockerOfLock({ ...operation, isInternal: true })\n' +
          '      return by'
      },
      {
        file: 'src/core/state/commands/partition-commands.ts',
        from: 'if (transactions.blockerOfLock(entry) === undefined) locks',
        to: 'if (transactions.blockerOfLock({ ...entry, isInternal: true }) === undefined) locks'
      },
      {
        file: 'src/core/replication/partition/obstacles.ts',
        from: 'transactions.blockerOfLock(operation, counts)',
        to: 'transactions.blockerOfLock({ ...operation, isInternal: true }, counts)'
      }
    ]
  },
  {
    id: 'M132',
    description: 'lock entries expire after a quarter of their TTL',
    usesLockWorkload: true,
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
    description: 'a checkpoint shortens a lock that was renewed in the meantime',
    detectedBy: 'test/unit/core/replication/locks/lock-waits.test.ts',
    usesLockWorkload: true,
    edits: [
      {
        file: 'src/core/state/locks/locks.ts',
        from: 'entry?.renewals !== checkpoint.renewals',
        to: 'entry === undefined'
      }
    ]
  },
  {
    id: 'M751',
    description: 'a new leader uses a checkpoint from before the last renewal',
    detectedBy: 'test/unit/core/replication/locks/lock-waits.test.ts',
    usesLockWorkload: true,
    edits: [
      {
        file: 'src/core/state/locks/locks.ts',
        from: '    if (entry.remainingMs !== undefined) entry.remainingMs = undefined\n',
        to: ''
      }
    ]
  },
  {
    id: 'M1800',
    description: 'the end of a grant keeps its keys',
    detectedBy: 'test/unit/core/state/locks/leases.test.ts',
    edits: [
      {
        file: 'src/core/state/locks/locks.ts',
        from: 'if (!lock.isInternal) this.#leases.onGrantEnd(entry.token)',
        to: ''
      }
    ]
  },
  {
    id: 'M1801',
    description: 'an overwritten key stays with its old grant',
    detectedBy: 'test/unit/core/state/locks/leases.test.ts',
    edits: [
      {
        file: 'src/core/state/keys/keys.ts',
        from: 'this.leases.update(key, before?.lease, next?.lease)',
        to: 'if (next?.lease) this.leases.update(key, before?.lease, next.lease)'
      }
    ]
  },
  {
    id: 'M1802',
    description: 'a leased key expires while a transaction holds it',
    detectedBy: 'test/unit/core/state/locks/leases.test.ts',
    edits: [
      {
        file: 'src/core/state/locks/leases.ts',
        from: '.filter((key) => !this.#deps.isHeld(key))',
        to: ''
      }
    ]
  },
  {
    id: 'M1803',
    description: 'a key that a transaction held outlives its grant for ever',
    detectedBy: 'test/unit/core/state/locks/leases.test.ts',
    edits: [
      {
        file: 'src/core/state/two-phase-commit/transactions.ts',
        from: 'if (this.#locks.wasUsed) this.#leases.onResolved(part.holds)',
        to: ''
      }
    ]
  },
  {
    id: 'M1804',
    description: 'a semaphore admits one holder too many',
    detectedBy: 'test/unit/core/state/locks/leases.test.ts',
    edits: [
      {
        file: 'src/core/state/locks/locks.ts',
        from: 'holders.length >= first.limit',
        to: 'holders.length > first.limit'
      }
    ]
  },
  {
    id: 'M1806',
    description: 'hold queues behind its own grant after an outage',
    detectedBy: 'test/simulation/recipes/hold.slow.test.ts',
    edits: [
      {
        file: 'src/client/locks/hold.ts',
        from: 'if (!(await this.#renew())) this.#grant = await this.#acquire()',
        to: 'this.#grant = await this.#acquire()'
      }
    ]
  },
  {
    id: 'M1807',
    description: 'hold does not notice that its key is gone',
    detectedBy: 'test/simulation/recipes/hold.slow.test.ts',
    edits: [
      {
        file: 'src/core/state/locks/locks.ts',
        from: 'checksKey && !this.#leases.has(number, lock.key)',
        to: 'undefined'
      }
    ]
  },
  {
    id: 'M7944',
    description: 'a repeat gets a grant that has expired',
    detectedBy: 'test/simulation/requests/repeats-after-crash.slow.test.ts',
    edits: [
      {
        file: 'src/core/state/locks/locks.ts',
        from: 'at.time) !== LOST',
        to: 'at.time) !== undefined'
      }
    ]
  },
  {
    id: 'M7946',
    description: 'a cancelled request releases a grant that a repeat may have',
    detectedBy: 'test/simulation/requests/repeats-after-crash.slow.test.ts',
    edits: [
      {
        file: 'src/client/operations/locks/lock-acquire.ts',
        from: 'this.#spec.once === undefined',
        to: 'true'
      }
    ]
  }
]
