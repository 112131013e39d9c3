import { randomBytes } from 'node:crypto'
import fs from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { fixedPorts } from '../../../cluster/process-cluster.ts'
import { get, NodeSandbox, put } from '../../support/processes/harness.ts'
import { CURRENT_BUILD, LATEST_RELEASE, releasedBuild } from '../../support/processes/released.ts'
import { changeBytes, type FilePart } from '../../support/storage/file-damage.ts'

const released = releasedBuild(LATEST_RELEASE)
const VALUES = Array.from({ length: 60 }, () => randomBytes(300).toString('hex'))

function locateInLog(data: string, value: string): FilePart {
  const parts = fs
    .readdirSync(join(data, 'log'))
    .filter((name) => name.endsWith('.segment'))
    .map((name) => join(data, 'log', name))
    .map((file) => ({ file, offset: fs.readFileSync(file).indexOf(value), length: value.length }))
  return parts.find(({ offset }) => offset >= 0) as FilePart
}

test.skipIf(released === undefined)(
  'a cluster starts although each log of the last release has another damaged record',
  async () => {
    await using sandbox = new NodeSandbox()
    const options = { partitions: 4, portsOf: await fixedPorts(3) }
    const cluster = await sandbox
      .cluster({ ...options, program: released?.programUrl ?? '' })
      .start()
    for (const [i, value] of VALUES.entries())
      expect((await put(cluster.urls[0] as string, `key${i}`, value)).status).toBe(200)
    const inLog = (node: number) => locateInLog(cluster.directoryOf(node), VALUES.at(-1) as string)
    await expect.poll(() => [0, 1, 2].every(inLog)).toBe(true)
    await cluster.stop()
    const [first, second, third] = [0, 1, 2].map((node) =>
      locateInLog(cluster.directoryOf(node), VALUES[10 + 10 * node] as string)
    ) as [FilePart, FilePart, FilePart]
    changeBytes({ ...first, length: 1 }, (byte) => byte ^ 1)
    changeBytes(second, () => 0)
    changeBytes({ ...third, length: 2 }, (byte) => ~byte)

    await Promise.all([0, 1, 2].map((node) => cluster.restart(node, CURRENT_BUILD.programUrl)))
    for (const { log } of cluster.nodes) expect(log).toContain('log segment damaged')
    for (const [i, text] of VALUES.entries())
      expect(await get(cluster.urls[i % 3] as string, `key${i}`)).toEqual({ status: 200, text })
    expect((await put(cluster.urls[1] as string, 'later', 'value')).status).toBe(200)
  }
)
