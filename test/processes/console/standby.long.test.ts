import { expect, test } from 'vitest'
import { ProcessCluster } from '../../../cluster/process-cluster.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { expectAccessible, expectText, link, useBrowser } from './console-page.ts'

const open = useBrowser()

test('every view of a standby shows its source and lag, until it is promoted', async () => {
  await using sandbox = new NodeSandbox()
  const start = (name: string) =>
    new ProcessCluster(sandbox, { name, nodes: 1, partitions: 2 }).start()
  const [source, target] = await Promise.all([start('source'), start('target')])
  await source.run('cluster', 'set', 'history', '1h')
  const { clusterId } = await source.status(0)
  const page = await open(`${target.urls[0]}/ui/`)
  const main = page.getByRole('main')
  const copier = target.run('standby', 'follow', '--from', source.seeds.join())
  try {
    await expectText(main, /is a standby, and refuses writes.*copied up to .* is [\d.]+\ss behind/s)
    await expectAccessible(page)
    await link(page, 'Keys').click()
    await expectText(main, `Its source is cluster ${clusterId}.`)
    const standby = { source: clusterId, incomplete: false, lagMs: expect.any(Number) }
    expect(await target.status(0)).toMatchObject({ standby })
    expect(JSON.parse(await target.run('status', '--json'))).toMatchObject({ standby })
  } finally {
    await Promise.all([copier, target.run('standby', 'promote', '--yes')])
  }
  await expect.poll(() => main.textContent()).not.toContain('refuses writes')
})
