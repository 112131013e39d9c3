import { mkdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { runCommand } from '../../support/processes/command.ts'
import { metric, NodeSandbox, put, READY_MS_MAX } from '../../support/processes/harness.ts'
import { ONE_NODE, scrape, Timeline } from './scraping.ts'

// Goal: an audit log or a backup that is no longer written is reported in time.

const HOUR_MINUTES = 60

test('an audit log whose folder has vanished is reported', async () => {
  await using sandbox = new NodeSandbox()
  const folder = join(sandbox.directory, 'audit')
  mkdirSync(folder)
  const flags = ['--audit', join(folder, 'audit.log'), '--audit-writes']
  const url = await sandbox.start('node', [...ONE_NODE, ...flags]).ready(READY_MS_MAX)
  expect((await put(url, 'key', 'recorded')).status).toBe(200)
  const timeline = new Timeline(await scrape(url))
  const incident = timeline.healthyFor(2)
  rmSync(folder, { recursive: true })
  for (const value of ['not', 'recorded']) expect((await put(url, 'key', value)).status).toBe(200)
  // This scrape is repeated.
  timeline.add(await scrape(url), 1)
  incident.expectWithin('KeyMeshAuditLog', 1)
})

test('a daily backup that fails is reported two hours after it was due', async () => {
  await using sandbox = new NodeSandbox()
  const node = sandbox.start('node', ONE_NODE)
  const url = await node.ready(READY_MS_MAX)
  const environment = { KEYMESH_SEED: await node.listening(), KEYMESH_TIMEOUT: '60s' }
  const backUp = async (file: string) => (await runCommand(['backup', file], { environment })).code
  const startedAt = Date.now()
  expect(await backUp(join(sandbox.directory, 'backup'))).toBe(0)
  await expect.poll(() => metric(url, 'keymesh_last_backup_timestamp_seconds')).toBeGreaterThan(0)
  // The time of the last backup is a constant, so each scrape is repeated for hours.
  const timeline = new Timeline(await scrape(url), startedAt)
  const incident = timeline.healthyFor(24 * HOUR_MINUTES)
  expect(await backUp('/dev/full')).not.toBe(0)
  timeline.add(await scrape(url), 2 * HOUR_MINUTES + 2)
  incident.expectWithin('KeyMeshBackupAge', 2 * HOUR_MINUTES + 2)
})
