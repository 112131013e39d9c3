import type { Mutant } from './mutant.ts'

export const SERVER_MUTANTS: readonly Mutant[] = [
  {
    id: 'M31',
    description: 'a node accepts a cluster map older than its current map',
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
    detectedBy: 'test/unit/server/cluster/cluster-clock.test.ts',
    description: 'the cluster time follows a step of the wall clock',
    edits: [
      {
        file: 'src/server/cluster/cluster-clock.ts',
        from: 'if (Math.abs(step) <= CLOCK_STEP_MS) this.#offset += step',
        to: 'if (Number.isFinite(step)) this.#offset += step'
      }
    ]
  },
  {
    id: 'M983',
    detectedBy: 'test/simulation/storage/old-copy.test.ts',
    description: 'a node ignores the earlier boots of a peer',
    edits: [
      {
        file: 'src/server/data/rollback-detection.ts',
        from: 'const history = [...(peer.boots ?? []), peer]',
        to: 'const history = [peer]'
      }
    ]
  },
  {
    id: 'M984',
    detectedBy: 'test/simulation/storage/old-copy.test.ts',
    description: 'the log of an idle node does not grow',
    edits: [
      { file: 'src/server/data/rollback-detection.ts', from: '    node.log.touch()\n', to: '' }
    ]
  }
]
