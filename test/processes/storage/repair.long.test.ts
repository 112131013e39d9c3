import { randomBytes } from 'node:crypto'
import { readdirSync, readFileSync, rmSync, statSync, truncateSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { fixedPorts, type ProcessCluster } from '../../../cluster/process-cluster.ts'
import { runCommand } from '../../support/processes/command.ts'
import { metric, NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import {
  blocksOf,
  changeBytes,
  type FilePart,
  flipByte,
  locate
} from '../../support/storage/file-damage.ts'

// Goal: a cluster in which every node has damaged files repairs itself, and loses no key.

const PARTITIONS = 16
const DAMAGE_REPORTS = 'keymesh_damage_reports_total'
const GROUPS = Array.from({ length: PARTITIONS }, (_, i) => i + 1)
/** These go to value files, and make each store large enough to be verified after its start. */
const LARGE_COUNT = 120
/** The others are short enough to stay in LevelDB's blocks. */
const VALUES = Array.from({ length: 1_200 }, (_, i) => randomBytes(i < LARGE_COUNT ? 100_000 : 450))
const SMALL = VALUES.slice(LARGE_COUNT).map((value) => value.subarray(100, 200))

async function forEachKey(
  url: string,
  use: (url: string, value: Buffer) => Promise<void>,
  stride = 1
) {
  const left = [...VALUES.entries()].filter(([key]) => key % stride === 0).values()
  const useLeft = async (): Promise<void> => {
    for (const [key, value] of left)
      await use(`${url}/v1/kv/key${key}?timeout=${READY_MS_MAX}`, value)
  }
  await Promise.all(Array.from({ length: 32 }, useLeft))
}

const putAll = (node = '', stride = 1) =>
  forEachKey(
    node,
    async (url, value) => {
      expect((await fetch(url, { method: 'PUT', body: new Uint8Array(value) })).status).toBe(200)
    },
    stride
  )

const expectAll = (node = '') =>
  forEachKey(node, async (url, value) => {
    expect(value.equals(Buffer.from(await (await fetch(url)).arrayBuffer())), url).toBe(true)
  })

const flipFromEnd = (file: string, distance: number): void =>
  flipByte({ file, offset: statSync(file).size - distance, length: 1 })

function inOwnBlock(state: string, value: Buffer): FilePart | undefined {
  const part = locate(state, value)
  const holds = ({ file, offset, length }: FilePart): boolean =>
    file === part?.file && offset < part.offset && part.offset < offset + length
  return GROUPS.some((group) => [...blocksOf(state, group)].some(holds)) ? part : undefined
}

describe.each([3, 6])('%i nodes', (nodes) => {
  const sandbox = new NodeSandbox()
  const all = Array.from({ length: nodes }, (_, i) => i)
  let cluster: ProcessCluster
  const stateOf = (node: number): string => join(cluster.directoryOf(node), 'state')
  const metrics = (name: string) => Promise.all(cluster.urls.map((url) => metric(url, name)))
  const startAll = () => Promise.all(all.map((node) => cluster.restart(node)))

  /** Gives each node the first of `items` that it stores, and that no other node has got. */
  function onePerNode<T>(
    items: readonly T[],
    find: (state: string, item: T) => FilePart | undefined
  ) {
    const left = new Set(items)
    return all.map((node) => {
      const item = [...left].find((one) => find(stateOf(node), one)) as T
      left.delete(item)
      return find(stateOf(node), item) as FilePart
    })
  }

  const blocks = (nth: number) =>
    onePerNode(GROUPS, (state, group) => [...blocksOf(state, group)][nth])

  /** Expects that each node reports damage during `run` or soon after, and repairs it. */
  async function expectRepairs(run: () => unknown): Promise<void> {
    const before = await metrics('keymesh_damage_reports_total')
    await run()
    await expectIntact(before)
  }

  async function expectIntact(reportsBefore: readonly number[] = []): Promise<void> {
    const unaware = async () =>
      (await metrics('keymesh_damage_reports_total')).filter((n, i) => n <= (reportsBefore[i] ?? 0))
    await expect.poll(unaware).toEqual([])
    await expect.poll(() => metrics('keymesh_groups_damaged')).toEqual(all.map(() => 0))
    await expectAll(cluster.urls[0])
  }

  beforeAll(async () => {
    const environment = { KEYMESH_SCRUB_INTERVAL: '3s' }
    const portsOf = await fixedPorts(nodes)
    cluster = await sandbox.cluster({ nodes, partitions: PARTITIONS, portsOf, environment }).start()
    await putAll(cluster.urls[0])
    // A start moves the rows from LevelDB's log to a table.
    await cluster.stop()
    await startAll()
  }, 2 * READY_MS_MAX)
  afterAll(() => sandbox[Symbol.asyncDispose]())

  test('scrubs repair a large value on each node', async () => {
    await expectRepairs(() => onePerNode(VALUES, locate).map((part) => flipByte(part)))
    expect(await metrics('keymesh_rows_repaired_total')).toEqual(all.map(() => 1))
  })

  test('scrubs repair a block on each node', async () => {
    await expectRepairs(() => onePerNode(SMALL, inOwnBlock).map((part) => flipByte(part)))
  })

  /** Expects that each node restarts within its process after `damage`. */
  async function expectRestarts(damage: () => void): Promise<void> {
    const starts = () => cluster.nodes.map(({ log }) => log.split('"listening"').length)
    const before = starts()
    damage()
    await expect.poll(starts).toEqual(before.map((count) => count + 1))
  }

  test('nodes repair an unreadable block without exiting', async () => {
    await expectRestarts(() => blocks(2).map((block) => changeBytes(block, () => 0xff)))
    await expectIntact()
  })

  test('nodes rebuild the index of a table without exiting', async () => {
    await expectRestarts(() => blocks(0).map(({ file }) => flipFromEnd(file, 60)))
    await expectAll(cluster.urls[0])
  })

  test('scrubs restore the key, the identity and the maps', async () => {
    const names = ['node.key', 'log/identity.json', 'log/cluster-map', 'log/founding-map']
    const files = names.map((name) => join(cluster.directoryOf(0), name))
    const read = () => files.map((file) => readFileSync(file, 'latin1'))
    const before = read()
    for (const file of files) flipFromEnd(file, 5)
    await expect.poll(read).toEqual(before)
  })

  test('writes succeed although they meet a damaged value on each node', async () => {
    // The earlier repairs may have left all small values of a node in LevelDB's log.
    await cluster.stop()
    await startAll()
    // A put reads a small value, but replaces a large one unread.
    const parts = [
      ...onePerNode(VALUES.slice(LARGE_COUNT / 2), locate),
      ...onePerNode(SMALL, inOwnBlock)
    ]
    await expectRepairs(() => {
      for (const part of parts) flipByte(part)
      return putAll(cluster.urls[0])
    })
  })

  const filesOf = (node: number, pattern: RegExp): string[] =>
    readdirSync(stateOf(node))
      .filter((name) => pattern.test(name))
      .map((name) => join(stateOf(node), name))
  const expectRepaired = async (): Promise<void> => {
    await expect.poll(() => metric(cluster.urls[0] as string, DAMAGE_REPORTS)).toBeGreaterThan(0)
    await expectIntact(all.map(() => -1))
  }

  test.each(['stopped', 'running'])('a %s node fetches its deleted values as rows', async (how) => {
    const url = cluster.urls[0] as string
    await cluster.stop()
    await startAll()
    // A value that is overwritten before the node misses it needs no repair, so half of them stay.
    const putHalf = () => putAll(url, 2)
    await putHalf()
    // With six nodes, the first has only some of the keys.
    const large = VALUES.slice(0, LARGE_COUNT)
    await expect.poll(() => large.some((value) => locate(stateOf(0), value))).toBe(true)
    if (how === 'stopped') await cluster.stop()
    for (const file of filesOf(0, /^value-/)) rmSync(file)
    if (how === 'stopped') await startAll()
    else await putHalf()
    await expectRepaired()
    expect(await metric(url, 'keymesh_snapshots_total{event="received"}')).toBe(0)
  })

  test.each<[string, (file: string) => void]>([
    ['shortened', (file) => truncateSync(file, statSync(file).size >> 1)],
    ['deleted', (file) => rmSync(file)]
  ])('a node whose tables are %s starts, and repairs them from its peers', async (_, damage) => {
    await cluster.stop()
    await startAll()
    await cluster.stop()
    for (const file of filesOf(0, /^\d+\.ldb$/)) damage(file)
    await startAll()
    expect(cluster.nodes[0]?.log).toContain('table lost')
    await expectRepaired()
  })

  test('`recover` gets every key from the damaged disks of all nodes but one', async () => {
    await cluster.stop()
    await startAll()
    await cluster.stop()
    for (const block of blocks(0)) changeBytes(block, () => 0xff)
    const flags = all.slice(1).flatMap((node) => ['--data', cluster.directoryOf(node)])
    const { code, stdout } = await runCommand(['recover', ...flags])
    expect([code, `${stdout}`]).toEqual([0, expect.stringContaining(`node-${nodes} is now`)])
    await expectAll(await sandbox.start(`node-${nodes}`, []).ready(READY_MS_MAX))
  })
})
