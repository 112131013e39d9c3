import type { Mutant } from './mutant.ts'

const detectedBy = 'test/simulation/cluster/inspection.long.test.ts'

export const INSPECTION_MUTANTS: readonly Mutant[] = [
  {
    id: 'M820',
    detectedBy,
    description: 'a client may send the queries that nodes trust',
    edits: [
      {
        file: 'src/base/protocol/request.ts',
        from: "tag: 17, since: 2, sender: 'node'",
        to: 'tag: 17, since: 2'
      }
    ]
  },
  {
    id: 'M821',
    detectedBy,
    description: 'a listing omits the partitions that do not answer',
    edits: [
      {
        file: 'src/interfaces/inspection/cluster/survey.ts',
        from: 'missing[0] === undefined',
        to: 'true'
      }
    ]
  },
  {
    id: 'M822',
    detectedBy,
    description: 'a cached listing is used although changes have left the history',
    edits: [
      {
        file: 'src/interfaces/inspection/node/listing-cache.ts',
        from: '!this.#watches.retainsAllAfter(replica, position)',
        to: 'false'
      }
    ]
  },
  {
    id: 'M823',
    detectedBy,
    description: 'a cached folder outlives its last key',
    edits: [
      {
        file: 'src/interfaces/inspection/node/listing-cache.ts',
        from: ' || proof.key === key',
        to: ''
      }
    ]
  }
]
