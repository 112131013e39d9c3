import type { Mutant } from './mutant.ts'

const SELECTOR = 'src/client/routing/links/site-selector.ts'
const detectedBy = 'test/simulation/standby/failover.slow.test.ts'

export const FAILOVER_MUTANTS: readonly Mutant[] = [
  {
    id: 'M7950',
    detectedBy,
    description: 'a replaced cluster serves reads',
    edits: [
      {
        file: 'src/core/server/requests/request-handler.ts',
        from: ' ?? this.#deps.site.refusalOf(request)',
        to: ''
      }
    ]
  },
  {
    id: 'M7951',
    detectedBy,
    description: 'a client chooses one of two clusters that accept writes',
    edits: [{ file: SELECTOR, from: 'second !== undefined && isSource(second)', to: 'false' }]
  },
  {
    id: 'M7952',
    detectedBy,
    description: 'a client waits for a lost source after a promotion',
    edits: [
      { file: SELECTOR, from: 'this.#successorSince ??= now', to: 'this.#successorSince = now' }
    ]
  }
]
