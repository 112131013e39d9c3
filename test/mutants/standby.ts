import type { Mutant } from './mutant.ts'

const STEPS = 'test/simulation/standby/steps.test.ts'
const ROLES = 'test/simulation/standby/roles.long.test.ts'

export const STANDBY_MUTANTS: readonly Mutant[] = [
  {
    id: 'M7100',
    detectedBy: STEPS,
    description: 'a standby sweeps expired keys',
    edits: [
      {
        file: 'src/core/replication/sweeping/expired-keys.ts',
        from: 'if (barriers.isSealed) return undefined',
        to: ''
      },
      {
        file: 'src/core/state/partition-commands.ts',
        from: 'if (barriers.isSealed) return keys.expiries.schedule(context.time)',
        to: ''
      }
    ]
  },
  {
    id: 'M7101',
    detectedBy: STEPS,
    description: 'a rename into another partition of the standby brings no pages',
    edits: [
      { file: 'src/layers/standby/fold.ts', from: ' && this.#areTogether(set.owner, key)', to: '' }
    ]
  },
  {
    id: 'M7102',
    detectedBy: STEPS,
    description: 'the writes of a step share one revision',
    edits: [
      {
        file: 'src/layers/standby/copied-writes.ts',
        from: 'revisionOf ? 0 : rankOf(write)',
        to: '0'
      }
    ]
  },
  {
    id: 'M7103',
    detectedBy: STEPS,
    description: 'a promotion keeps a part of an oversized step',
    edits: [
      {
        file: 'src/layers/standby/promote.ts',
        from: 'if (isIncomplete(cursor)) await',
        to: 'if (false) await'
      }
    ]
  },
  {
    id: 'M7104',
    detectedBy: STEPS,
    description: 'a copier takes a write that an earlier flush hides',
    edits: [
      {
        file: 'src/layers/standby/history-decoder.ts',
        from: 'if (!isHidden) return false',
        to: 'return false'
      }
    ]
  },
  {
    id: 'M7105',
    detectedBy: STEPS,
    description: 'a Redis flush reaches the standby only with its sweep',
    edits: [
      {
        file: 'src/layers/standby/copied-writes.ts',
        from: 'if (flushes.length === 0) return',
        to: 'return'
      }
    ]
  },
  {
    id: 'M7106',
    detectedBy: STEPS,
    description: 'an alignment leaves the later keys of a hash tag behind',
    edits: [{ file: 'src/layers/standby/align.ts', from: ' && !tags.includes(wanted)', to: '' }]
  },
  {
    id: 'M7107',
    detectedBy: ROLES,
    description: 'a late seal closes a promoted cluster',
    edits: [
      {
        file: 'src/core/state/partition-commands.ts',
        from: "if (epoch < seal.epoch) return { type: 'absent' }\n  if (epoch > seal.epoch) {",
        to: 'if (epoch !== seal.epoch) {'
      }
    ]
  },
  {
    id: 'M7108',
    detectedBy: ROLES,
    description: 'users are copied after a promotion',
    edits: [{ file: 'src/layers/standby/promote.ts', from: 'await fenceUsers(target)', to: '' }]
  }
]
