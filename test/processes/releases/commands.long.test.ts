import { afterAll, beforeAll, expect, test } from 'vitest'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { ALL_RELEASES, type Build, releasedBuild } from '../../support/processes/released.ts'

// The command line of each release operates a cluster of the current version.

const sandbox = new NodeSandbox()
const cluster = sandbox.cluster({ nodes: 4, partitions: 8 })
beforeAll(() => cluster.start())
afterAll(() => sandbox[Symbol.asyncDispose]())

async function run({ program }: Build, line: string): Promise<string> {
  const args = [...line.split(' '), '--seed', cluster.seeds[0] ?? '', '--timeout', '60s']
  const { code, stdout, stderr } = await runCommand(args, { program })
  expect(code, `${line}: ${stderr}`).toBe(0)
  return stdout.toString().trim()
}

test.for(ALL_RELEASES)('the commands of version %i work', async (version, { skip }) => {
  const build = releasedBuild(version) ?? skip()
  await run(build, `put key${version} value`)
  expect(await run(build, 'status')).toContain('healthy')

  const { settings } = await cluster.status(0)
  const movesMax = settings.movesMax + 1
  await run(build, `cluster set moves ${movesMax}`)
  await expect
    .poll(async () => (await cluster.status(0)).settings)
    .toEqual({ ...settings, movesMax })

  const id = cluster.ids[3]
  const replicas = async () =>
    (await cluster.status(0)).nodes.find((node) => node.id === id)?.replicas
  await run(build, `cluster plan --drain ${id}`)
  await run(build, `cluster drain ${id} --wait`)
  await expect.poll(replicas).toBe(0)
  await run(build, `cluster undrain ${id} --wait`)
  await expect.poll(replicas).toBeGreaterThan(0)
  expect(await run(build, `get key${version}`)).toBe('value')
})
