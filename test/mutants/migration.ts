import type { Edit, Mutant } from './mutant.ts'

const CLUSTERS = 'test/simulation/migration.slow.test.ts'

function mutant(id: string, description: string, edit: Edit, detectedBy = CLUSTERS): Mutant {
  return { id, description, detectedBy, edits: [edit] }
}

export const MIGRATION_MUTANTS: readonly Mutant[] = [
  mutant('M6720', 'partitions elect leaders before an old cluster is upgraded', {
    file: 'src/core/replication/log/log-replica.ts',
    from: '!isServedVersion(this.clusterVersion)',
    to: '!isServedVersion(Infinity)'
  }),
  mutant('M6721', 'a node serves reads before an old cluster is upgraded', {
    file: 'src/core/server/requests/validation.ts',
    from: '!isServedVersion(map.clusterVersion) &&',
    to: 'false &&'
  }),
  mutant('M6722', 'the upgrade of an old cluster waits for a member that is down', {
    file: 'src/core/mesh/membership/versions.ts',
    from: 'Math.max(this.cluster, SERVED_VERSION_MIN)',
    to: 'this.cluster'
  }),
  mutant('M6723', 'a failed upgrade of an old cluster is not repeated', {
    file: 'src/core/migration/version-raiser.ts',
    from: '      this.#isProposing = false\n',
    to: ''
  })
]
