import type { Mutant } from './mutant.ts'

export const NODE_MUTANTS: readonly Mutant[] = [
  {
    id: 'M31',
    description: 'takes a map that is older than the one it goes by',
    edits: [
      {
        file: 'src/server/cluster/map-manager.ts',
        from: 'if (map.epoch < known || (map.epoch === known && membership.isMember)) return',
        to: 'if (map.epoch === known && membership.isMember) return'
      }
    ]
  },
  {
    id: 'M166',
    description: 'lets the time of keys follow a clock that is set',
    edits: [
      {
        file: 'src/server/cluster/cluster-clock.ts',
        from: 'if (Math.abs(step) <= CLOCK_STEP_MS) this.#offset += step',
        to: 'if (Number.isFinite(step)) this.#offset += step'
      }
    ]
  }
]
