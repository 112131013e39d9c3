import { cpSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { runCommand } from '../../support/processes/command.ts'
import { catchUp, startSite } from '../standby/site.ts'

async function recover(line: string, data: string, exitCode = 0): Promise<string> {
  const { code, stdout, stderr } = await runCommand(['recover', ...line.split(' '), '--data', data])
  expect(code, stderr).toBe(exitCode)
  return `${stdout}${stderr}`
}

test('backups, standbys and copies notice restored images', { timeout: 400_000 }, async () => {
  const [east, west, edge] = await Promise.all([startSite({ nodes: 3 }), startSite(), startSite()])
  const { cluster, sandbox } = east
  const [first = '', ...others] = cluster.directories
  const file = (name: string): string => join(sandbox.directory, name)
  await cluster.run('cluster', 'set', 'history', '1h')
  await east.kv.put('a', 1)
  const follow = `standby follow --from ${east.seed} --timeout 30s`
  const copy = `copy --once --prefix a --to ${edge.seed} --timeout 30s`
  const copier = west.start(follow)
  await catchUp(copier, east, west)
  await copier.stop('SIGINT')
  await east.start(copy).exits()
  await cluster.run('backup', file('full'))
  expect(await recover('--restored-images', first, 2)).toContain('is in use')

  // Each image has seen a later start of the nodes before it.
  for (const [i, data] of cluster.directories.entries()) {
    await cluster.kill(i)
    cpSync(data, `${data}.image`, { recursive: true })
    await cluster.restart(i)
  }
  await cluster.stop()
  for (const data of cluster.directories) {
    rmSync(data, { recursive: true })
    cpSync(`${data}.image`, data, { recursive: true })
  }
  await expect(cluster.restartExited()).rejects.toThrow('keymesh recover --restored-images')
  await cluster.stop()

  for (const line of ['--restored-images --dry-run', `--cluster-id ${'a'.repeat(32)}`])
    await recover(line, first, 2)
  const printed = await recover('--restored-images', first)
  const [, line = '', id = ''] = /keymesh recover (.* (\w+)) --data DIR/.exec(printed) ?? []
  for (const data of [...others, first]) await recover(line, data)
  await cluster.restartExited()
  await cluster.add()
  await cluster.nodes[3]?.ready(60_000)
  expect(await cluster.run('status', '--wait', '--timeout', '120s')).toContain(id)
  expect(await cluster.run('get', 'a')).toBe('1')

  expect(await west.start(follow).exits(1)).toContain(`the source is cluster ${id}`)
  expect(await east.start(copy).exits(2)).toContain(id)
  const next = east.start(`backup --since ${file('full')} ${file('next')}`)
  expect(await next.exits()).toMatch(/next: full backup/)
  await cluster.stop()
  expect(await recover(line, first, 2)).toContain('has already run')
})
