import { ok } from 'node:assert/strict'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { LATEST_RELEASE, releasedBuild } from '../../support/processes/released.ts'
import { withSampleData } from './sample-data.ts'

// Has the latest release write the backups that data.test.ts restores. Run it once per release.

const build = releasedBuild(LATEST_RELEASE)
ok(build, 'the release is not in the git history')
const directory = join(import.meta.dirname, 'backups', `version-${LATEST_RELEASE}`)
const full = join(directory, 'full.backup')
mkdirSync(directory, { recursive: true })

const sandbox = new NodeSandbox()
try {
  const options = { nodes: 1, partitions: 8, logs: 2, portsOf: () => ({ redis: 0 }) }
  const cluster = await sandbox.cluster({ ...options, program: build.programUrl }).start()
  await withSampleData(build, cluster.nodes[0], async (data) => {
    writeFileSync(join(directory, 'sample-token.txt'), await data.write())
    await data.run('backup', '--with-users', full)
    await data.change()
    await data.run('backup', '--since', full, join(directory, 'increment.backup'))
  })
} finally {
  await sandbox[Symbol.asyncDispose]()
}
