import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { scaled } from '../../scale.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { CURRENT_BUILD, type Release, releasedBuild } from '../../support/processes/released.ts'
import { withSampleData } from './sample-data.ts'

// The current build opens the data directories and backups of the releases, with all kinds of data.

const BACKUPS = join(import.meta.dirname, 'backups')
const RELEASES = scaled<Release[]>([6], [3, 4, 5, 6])
/** Building a release takes minutes on a busy machine, which must not count towards a test. */
const BUILDS = new Map(RELEASES.map((version) => [version, releasedBuild(version)]))
const portsOf = () => ({ redis: 0 })

test.for(RELEASES)('the data directories of version %i open', async (version, { skip }) => {
  const old = BUILDS.get(version) ?? skip()
  await using sandbox = new NodeSandbox()
  const options = { nodes: scaled(1, 3), partitions: 8, logs: 2, portsOf }
  const before = await sandbox.cluster({ ...options, program: old.programUrl }).start()
  const hasHistory = version >= 4
  if (hasHistory) await before.run('cluster', 'set', 'history', '1h')
  const { token, cursors, tokens } = await withSampleData(old, before.nodes[0], async (data) => {
    const token = await data.write()
    if (version >= 5) await data.awaitKeyIndex()
    if (!hasHistory) return { token }
    return { token, tokens: await data.takeTokens(), cursors: await data.takeCursors() }
  })
  // A shutdown flushes the first writes to the state store. The kill leaves later ones in the log.
  await before.stop()
  await before.restartExited()
  const fence = await acquireLock(before.urls[0])
  const leased = await withSampleData(old, before.nodes[0], async (data) => {
    await data.change()
    return await data.kv.put('lock', 'leased', { lease: fence })
  })
  await Promise.all(before.nodes.map((_, i) => before.kill(i)))
  expect(readdirSync(join(before.directoryOf(0), 'state')).join()).toMatch(/value-\d+\.data/)

  const after = sandbox.cluster(options)
  await after.restartExited()
  const { partitions } = await after.status(0)
  expect(new Set(partitions.map(({ log }) => log)).size).toBe(options.logs)
  await withSampleData(CURRENT_BUILD, after.nodes[0], async (data) => {
    const checkAll = async (): Promise<void> => {
      await data.check(token)
      await data.checkMediumValue()
      await data.checkKeyIndex()
      if (tokens) await data.checkTokens(tokens)
      if (cursors) await data.checkHistory(cursors)
    }
    await checkAll()
    await data.run('cluster', 'upgrade')
    await checkAll()
    if (cursors) await data.checkOrigins(cursors, version >= 5)
    const { kv } = data
    expect(await kv.getEntry('lock')).toMatchObject({ value: 'leased', ...leased })
    expect(await kv.increment('counter', 1, { fence })).toMatchObject({ value: 9 })
    await fetch(`${after.urls[0]}/v1/locks/lock?token=${fence.token}`, { method: 'DELETE' })
    expect(await kv.get('lock')).toBeUndefined()
  })
})

const SOURCES = readdirSync(BACKUPS).flatMap((folder) =>
  ['increment.backup', 'archive']
    .filter((name) => existsSync(join(BACKUPS, folder, name)))
    .map((name) => [folder, name] as const)
)

test.each(SOURCES)('%s/%s is restored', async (folder, name) => {
  await using sandbox = new NodeSandbox()
  const cluster = await sandbox
    .cluster({ nodes: 1, partitions: name === 'archive' ? 8 : 4, portsOf })
    .start()
  await cluster.run('restore', join(BACKUPS, folder, name), '--timeout', '60s')
  const token = readFileSync(join(BACKUPS, folder, 'sample-token.txt'), 'utf8')
  await withSampleData(CURRENT_BUILD, cluster.nodes[0], async (data) => {
    await data.check(token)
    if (Number(folder.replace('version-', '')) >= 5) await data.checkMediumValue()
  })
})

/** Uses HTTP, because a client releases its locks when it closes. */
async function acquireLock(url: string | undefined) {
  const request = { method: 'POST', body: JSON.stringify({ ttl: 600_000 }) }
  const response = await fetch(`${url}/v1/locks/lock`, request)
  const { token } = (await response.json()) as { readonly token: number }
  return { key: 'lock', token }
}
