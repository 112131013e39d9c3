import { ok } from 'node:assert/strict'
import { once } from 'node:events'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { spawnCommand } from '../../support/processes/command.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { LATEST_RELEASE, releasedBuild } from '../../support/processes/released.ts'
import { withSampleData } from './sample-data.ts'

// Has the latest release write the backups and the archive for data.slow.test.ts. Run it once
// per release.

const build = releasedBuild(LATEST_RELEASE)
ok(build, 'the release is not in the git history')
const directory = join(import.meta.dirname, 'backups', `version-${LATEST_RELEASE}`)
const full = join(directory, 'full.backup')
mkdirSync(directory, { recursive: true })

/** Starts `backup --follow`. `reach` resolves once the archive has all changes so far. */
function startArchive(program: string, seed: string) {
  const flags = ['--follow', '--json', '--with-users', '--seed', seed]
  const child = spawnCommand(['backup', ...flags, join(directory, 'archive')], { program })
  ok(child.stdout)
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]()
  const closed = once(child, 'close')
  return {
    async reach(): Promise<void> {
      for (const now = Date.now(); ;) {
        const line = await lines.next()
        ok(!line.done, 'the archive has ended')
        const event = JSON.parse(line.value)
        if (event.type === 'archived' && Date.parse(event.time) > now) return
      }
    },
    async stop(): Promise<void> {
      child.kill('SIGTERM')
      await closed
    }
  }
}

const sandbox = new NodeSandbox()
try {
  const options = { nodes: 1, partitions: 8, logs: 2, portsOf: () => ({ redis: 0 }) }
  const cluster = await sandbox.cluster({ ...options, program: build.programUrl }).start()
  await withSampleData(build, cluster.nodes[0], async (data) => {
    writeFileSync(join(directory, 'sample-token.txt'), await data.write())
    await data.run('backup', '--with-users', full)
    await data.run('cluster', 'set', 'history', '1h')
    const archive = startArchive(build.program, cluster.seeds.join())
    try {
      await archive.reach()
      await data.change()
      await archive.reach()
    } finally {
      await archive.stop()
    }
    await data.run('backup', '--since', full, join(directory, 'increment.backup'))
  })
} finally {
  await sandbox[Symbol.asyncDispose]()
}
