import type { Mutant } from './mutant.ts'

const HOLDS = 'src/core/replication/partition/expiry-holds.ts'
const HOLDS_TEST = 'test/simulation/requests/expiry-holds.test.ts'
const READS_TEST = 'test/simulation/requests/expiring-reads.slow.test.ts'

export const EXPIRY_MUTANTS: readonly Mutant[] = [
  {
    id: 'M9940',
    detectedBy: HOLDS_TEST,
    description: 'a strong read finds a held key expired',
    edits: [{ file: HOLDS, from: "? 'show' : 'wait'", to: "? 'show' : undefined" }]
  },
  {
    id: 'M9941',
    detectedBy: HOLDS_TEST,
    description: 'a hold ends when its commit is proposed',
    edits: [{ file: HOLDS, from: 'commit?.isDone === true', to: 'commit !== undefined' }]
  },
  {
    id: 'M9942',
    detectedBy: HOLDS_TEST,
    description: 'a hold outlasts a command that has ignored it',
    edits: [
      {
        file: 'src/core/replication/two-phase-commit/pessimistic-locks.ts',
        from: '      expiryHolds.end(set.priority)\n',
        to: ''
      }
    ]
  },
  {
    id: 'M9943',
    detectedBy: READS_TEST,
    description: 'a check finds a held key absent',
    edits: [
      {
        file: 'src/core/replication/two-phase-commit/pessimistic-locks.ts',
        from: ' || this.#replica.expiryHolds.keepsFrom(set, work)',
        to: ''
      }
    ]
  },
  {
    id: 'M9944',
    detectedBy: READS_TEST,
    description: 'a commit revives a key that expired before it was locked',
    edits: [
      {
        file: HOLDS,
        from: 'if (first.set === set) return []',
        to: 'if (first !== undefined) return []'
      }
    ]
  },
  {
    id: 'M9945',
    detectedBy: 'test/simulation/requests/mass-expiry.slow.test.ts',
    description: 'a scan skips a key that was written among expired ones',
    edits: [
      {
        file: 'src/core/state/keys/expired-runs.ts',
        from: '    if (this.#runs.length > 0) this.#splitAt(key)\n',
        to: ''
      }
    ]
  }
]
