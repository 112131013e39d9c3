import { randomBytes } from 'node:crypto'
import fs from 'node:fs'
import { basename, join } from 'node:path'
import { expect, test } from 'vitest'
import { metric, NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import { type FilePart, flipByte, locate, tablesIn } from '../../support/storage/file-damage.ts'

/** Those of 450 bytes stay in LevelDB's tables. The others make the store large. */
const VALUES = Array.from({ length: 400 }, (_, i) => randomBytes(i % 8 === 0 ? 200_000 : 450))

const urlOf = (node: string | undefined, key: number): string =>
  `${node}/v1/kv/key${key}?timeout=${READY_MS_MAX}`

test.each([
  { when: 'while it serves', isVerified: true, key: 20, reason: 'its checksum' },
  { when: 'at its start', isVerified: false, key: 20, reason: 'its hash' },
  { when: 'in a value file', isVerified: true, key: 0, reason: 'its checksum' }
])('a node that finds a damaged byte $when repairs the replica', async (variant) => {
  await using sandbox = new NodeSandbox()
  const cluster = await sandbox.cluster({ partitions: 4 }).start()
  const putAll = async (): Promise<void> => {
    const left = VALUES.entries()
    const putLeft = async (): Promise<void> => {
      for (const [key, body] of left) {
        expect((await fetch(urlOf(cluster.urls[0], key), { method: 'PUT', body })).status).toBe(200)
      }
    }
    await Promise.all(Array.from({ length: 16 }, putLeft))
  }
  const stop = async (): Promise<void> => {
    cluster.nodes[2]?.kill('SIGTERM')
    expect(await cluster.nodes[2]?.exited()).toBe(0)
  }
  await putAll()
  await expect.poll(() => metric(cluster.urls[2], 'keymesh_keys')).toBe(VALUES.length)
  // A start moves the rows from LevelDB's log to a table.
  await stop()
  await cluster.restart(2)
  await stop()
  const state = join(cluster.directoryOf(2), 'state')
  const part = locate(state, VALUES[variant.key] as Buffer) as FilePart
  flipByte(part)
  if (!variant.isVerified) fs.rmSync(join(state, 'VERIFIED'))
  await cluster.restart(2)
  const node = cluster.nodes[2]
  await expect.poll(() => node?.log).toContain('"replica damaged"')
  expect(node?.log).toContain(`does not match ${variant.reason}`)
  await expect.poll(() => metric(cluster.urls[2], 'keymesh_groups_damaged')).toBe(0)
  await expect.poll(() => metric(cluster.urls[2], 'keymesh_keys')).toBe(VALUES.length)

  // The damaged table was replaced.
  expect(tablesIn(state).has(Number(basename(part.file, '.ldb')))).toBe(false)
  for (const [key, value] of VALUES.entries()) {
    const response = await fetch(`${urlOf(cluster.urls[2], key)}&consistency=eventual`)
    expect(value.equals(Buffer.from(await response.arrayBuffer()))).toBe(true)
  }
  expect(node?.exitStatus).toBeUndefined()
})
