import type { Mutant } from './mutant.ts'

const detectedBy = 'test/simulation/access/users.test.ts'

export const ACCESS_MUTANTS: readonly Mutant[] = [
  {
    id: 'M480',
    detectedBy,
    description: 'users share one space of session ids',
    edits: [
      {
        file: 'src/core/server/access/client-guard.ts',
        from: 'copy.set(this.#session.scoped, offset)',
        to: ''
      }
    ]
  },
  {
    id: 'M481',
    detectedBy,
    description: 'a long poll outlives its permission',
    edits: [{ file: 'src/core/auth/caller.ts', from: 'rechecks.set(recheck, recheck)', to: '' }]
  },
  {
    id: 'M482',
    detectedBy,
    description: 'a client sends its token to a node that has not proved its cluster',
    edits: [
      {
        file: 'src/client/auth/token-transport.ts',
        from: 'if (!identity || !this.#verify(identity, membershipOf(peer), signature)) continue',
        to: ''
      }
    ]
  },
  {
    id: 'M483',
    detectedBy,
    description: 'clients receive the policy with the cluster map',
    edits: [
      {
        file: 'src/core/server/access/client-links.ts',
        from: '...view.map, policy: undefined',
        to: '...view.map'
      }
    ]
  },
  {
    id: 'M484',
    detectedBy: 'test/unit/core/auth/permissions.test.ts',
    description: 'only the start of a range is checked',
    edits: [
      {
        file: 'src/core/auth/permissions.ts',
        from: 'span !== undefined && endsWithin(end, span)',
        to: 'span !== undefined'
      }
    ]
  }
]
