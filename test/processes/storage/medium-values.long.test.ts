import { randomBytes } from 'node:crypto'
import { readdirSync, rmSync, statSync, truncateSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { fixedPorts, type ProcessCluster } from '../../../cluster/process-cluster.ts'
import { startsWith } from '../../../src/base/protocol/bytes.ts'
import { connect } from '../../../src/client/connect.ts'
import { KEY_INDEX_PREFIX } from '../../../src/core/storage/layout/store-keys.ts'
import { isValueFile } from '../../../src/core/storage/values/value-files.ts'
import { metric, NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import {
  blocksWith,
  changeBytes,
  type FilePart,
  flipByte
} from '../../support/storage/file-damage.ts'

// Goal: damage to the key index hides no key from a scan, and damage to a file of many small values
// loses none of them.

/** Enough for a store whose tables are verified only after its start. */
const RECORDS = Array.from({ length: 5_000 }, () => ({
  key: randomBytes(12).toString('hex'),
  value: randomBytes(450).toString('hex')
})).sort((a, b) => (a.key < b.key ? -1 : 1))
const PAGE_KEYS = 100
const PATIENT = { timeout: READY_MS_MAX }

class DamagedCluster {
  readonly #sandbox = new NodeSandbox()
  #cluster: ProcessCluster | undefined

  constructor(nodes: number) {
    beforeAll(() => this.#start(nodes), 2 * READY_MS_MAX)
    afterAll(() => this.#sandbox[Symbol.asyncDispose]())
  }

  get processes(): ProcessCluster {
    return this.#cluster as ProcessCluster
  }

  get state(): string {
    return join(this.processes.directoryOf(0), 'state')
  }

  metric(name: string): Promise<number> {
    return metric(this.processes.urls[0], name)
  }

  async restartAfter(damage: () => void): Promise<void> {
    await expect.poll(() => this.metric('keymesh_keys'), PATIENT).toBe(RECORDS.length)
    await this.processes.kill(0, 'SIGTERM')
    damage()
    await this.processes.restart(0)
  }

  /** Reads all records with scans that are short enough to use the key index. */
  async expectAll(): Promise<void> {
    await using kv = await connect({ seeds: this.processes.seeds, ...PATIENT })
    for (let first = 0; first < RECORDS.length; first += PAGE_KEYS) {
      const expected = RECORDS.slice(first, first + PAGE_KEYS)
      const found: unknown[] = []
      const range = { start: expected[0]?.key ?? '', limit: PAGE_KEYS }
      for await (const { key, value } of kv.scan(range)) found.push({ key, value })
      expect(found).toEqual(expected)
    }
  }

  async #start(nodes: number): Promise<void> {
    const options = { nodes, partitions: 16, portsOf: await fixedPorts(nodes) }
    this.#cluster = await this.#sandbox.cluster(options).start()
    await using kv = await connect({ seeds: this.#cluster.seeds, ...PATIENT })
    const left = RECORDS.values()
    const putLeft = async (): Promise<void> => {
      for (const { key, value } of left) await kv.put(key, value)
    }
    await Promise.all(Array.from({ length: 128 }, putLeft))
  }
}

describe('the key index of a single node', () => {
  const cluster = new DamagedCluster(1)
  const awaitIndex = () =>
    expect.poll(() => cluster.metric('keymesh_key_index_complete'), PATIENT).toBe(1)

  test.each<[string, (block: FilePart) => void]>([
    ['a changed byte', (block) => flipByte(block)],
    ['zeros', (block) => changeBytes(block, () => 0)],
    ['ones', (block) => changeBytes(block, () => 0xff)]
  ])('a block with %s hides no key, and is replaced', async (_, damage) => {
    await awaitIndex()
    // A start moves the entries from LevelDB's log to a table.
    await cluster.restartAfter(() => {})
    await expect.poll(() => cluster.processes.nodes[0]?.log, PATIENT).toContain('data verified')
    await cluster.restartAfter(() => {
      const blocks = [...blocksWith(cluster.state, (key) => startsWith(key, KEY_INDEX_PREFIX))]
      // The newest table has the entries that count.
      const newest = blocks.filter(
        ({ file }) =>
          file ===
          blocks
            .map((one) => one.file)
            .sort()
            .at(-1)
      )
      damage(newest.at(-2) as FilePart)
    })
    await cluster.expectAll()
    await expect.poll(() => cluster.processes.nodes[0]?.log).toContain('"key index damaged"')
    await awaitIndex()
    await cluster.expectAll()
    await cluster.restartAfter(() => {})
    await cluster.expectAll()
    expect(cluster.processes.nodes[0]?.log).not.toContain('damaged')
  })
})

describe('a value file on one of three nodes', () => {
  const cluster = new DamagedCluster(3)

  function largestFile(): FilePart {
    const files = readdirSync(cluster.state)
      .filter(isValueFile)
      .map((name) => join(cluster.state, name))
      .map((file) => ({ file, offset: 0, length: statSync(file).size }))
    return files.sort((a, b) => b.length - a.length)[0] as FilePart
  }

  test.each<[string, (part: FilePart) => void]>([
    [
      'has a sector of zeros',
      ({ file }) => changeBytes({ file, offset: 8_192, length: 4_096 }, () => 0)
    ],
    ['is shortened', ({ file, length }) => truncateSync(file, Math.floor(0.9 * length))],
    ['is deleted', ({ file }) => rmSync(file)]
  ])('that %s is repaired', async (_, damage) => {
    await cluster.restartAfter(() => damage(largestFile()))
    await cluster.expectAll()
    await expect
      .poll(() => cluster.metric('keymesh_damage_reports_total'), PATIENT)
      .toBeGreaterThan(0)
    await expect.poll(() => cluster.processes.nodes[0]?.log, PATIENT).toContain('replica repaired')
    await expect.poll(() => cluster.metric('keymesh_groups_damaged'), PATIENT).toBe(0)
    // This start verifies every value before the node serves.
    await cluster.restartAfter(() => rmSync(join(cluster.state, 'VERIFIED'), { force: true }))
    await expect.poll(() => cluster.metric('keymesh_keys')).toBe(RECORDS.length)
    expect(await cluster.metric('keymesh_damage_reports_total')).toBe(0)
  })
})
