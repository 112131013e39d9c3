import { createHash } from 'node:crypto'
import { readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { fixedPorts } from '../../../cluster/process-cluster.ts'
import { connect, type KeyMesh } from '../../../src/client/index.ts'
import { isValueFile } from '../../../src/core/storage/values/value-files.ts'
import { integerVariable } from '../../scale.ts'
import { BIN } from '../../support/processes/command.ts'
import { metric, NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import { releasedBuild } from '../../support/processes/released.ts'

// Goal: a store of cluster version 4 gets its key index and its value files while it serves a
// client of that version, even if a node is killed meanwhile. TEST_RECORDS sets its size.

const RECORDS = integerVariable('TEST_RECORDS', 30_000) ?? 30_000
const VALUE_BYTES = 1_000
const CALLERS = 4
const LOADERS = 256
const PAGE_KEYS = 100
const STEP_MS_MAX = READY_MS_MAX + RECORDS
const NODES = [0, 1, 2]
const DELETED = 0

const keyAt = (i: number): string => `user${String(i).padStart(9, '0')}`
const valueAt = (i: number, version: number): string =>
  createHash('shake128', { outputLength: 0.75 * VALUE_BYTES })
    .update(`${i} ${version}`)
    .digest('base64')

/** The records, and callers that check every result against them. Each caller has its own range. */
class CheckedRecords {
  readonly failures: unknown[] = []
  calls = 0
  readonly #kv: KeyMesh
  readonly #versions = new Uint32Array(RECORDS).fill(1)
  #callers: Promise<void>[] = []
  #isRunning = false

  constructor(kv: KeyMesh) {
    this.#kv = kv
  }

  get liveCount(): number {
    return this.#versions.filter((version) => version !== DELETED).length
  }

  async load(): Promise<void> {
    const left = this.#versions.keys()
    const putLeft = async (): Promise<void> => {
      for (const i of left) await this.#kv.put(keyAt(i), valueAt(i, 1))
    }
    await Promise.all(Array.from({ length: LOADERS }, putLeft))
  }

  start(): void {
    const size = Math.floor(RECORDS / CALLERS)
    this.#isRunning = true
    this.#callers = Array.from({ length: CALLERS }, (_, caller) =>
      this.#call(caller * size, size).catch((error: unknown) => void this.failures.push(error))
    )
  }

  async stop(): Promise<void> {
    this.#isRunning = false
    await Promise.all(this.#callers)
  }

  async expectProgress(): Promise<void> {
    const wanted = this.calls + 100
    const hasEnded = (): boolean => this.calls >= wanted || this.failures.length > 0
    await expect.poll(hasEnded, { timeout: STEP_MS_MAX }).toBe(true)
    expect(this.failures).toEqual([])
  }

  /** Compares a scan of the records from `first` to before `end`. */
  async expectRange(first: number, end: number, kv = this.#kv): Promise<void> {
    const range = { start: keyAt(first), end: keyAt(end), limit: end - first }
    const found: unknown[] = []
    for await (const { key, value } of kv.scan(range)) found.push([key, value])
    const expected = Array.from(this.#versions.subarray(first, end)).flatMap((version, i) =>
      version === DELETED ? [] : [[keyAt(first + i), valueAt(first + i, version)]]
    )
    expect(found).toEqual(expected)
  }

  async #call(first: number, size: number): Promise<void> {
    for (let round = 1; this.#isRunning; round++) {
      const i = first + ((round * 7_919) % size)
      const old = this.#versions[i] as number
      expect(await this.#kv.get(keyAt(i))).toBe(old === DELETED ? undefined : valueAt(i, old))
      const version = round % 4 === 0 ? DELETED : round + 1
      if (version === DELETED) await this.#kv.delete(keyAt(i))
      else await this.#kv.put(keyAt(i), valueAt(i, version))
      this.#versions[i] = version
      await this.expectRange(Math.max(first, i - 5), Math.min(first + size, i + 5))
      this.calls += 3
    }
  }
}

function valueFileBytes(data: string): number {
  const state = join(data, 'state')
  const sizeOf = (name: string) => statSync(join(state, name), { throwIfNoEntry: false })?.size ?? 0
  return readdirSync(state)
    .filter(isValueFile)
    .reduce((sum, name) => sum + sizeOf(name), 0)
}

test(`a store of version 4 with ${RECORDS} records is converted while it serves`, {
  timeout: 5 * STEP_MS_MAX
}, async ({ skip }) => {
  const release = releasedBuild(4) ?? skip()
  await using sandbox = new NodeSandbox()
  const options = { partitions: 64, program: release.program, portsOf: await fixedPorts(3) }
  const cluster = await sandbox.cluster(options).start()
  const fileBytes = (node: number): number => valueFileBytes(cluster.directoryOf(node))
  const old: { connect: typeof connect } = await import(release.module('client/index.js'))
  const connection = { seeds: cluster.seeds, timeout: READY_MS_MAX }
  await using kv = await old.connect(connection)
  const records = new CheckedRecords(kv)
  await records.load()
  records.start()
  await records.expectProgress()
  await cluster.stop()
  expect(NODES.map(fileBytes)).toEqual([0, 0, 0])

  // The kill may come before node 2 is ready.
  const starts = Promise.allSettled(NODES.map((node) => cluster.restart(node, BIN)))
  const often = { interval: 5, timeout: STEP_MS_MAX }
  await expect.poll(() => fileBytes(2), often).toBeGreaterThan(0.1 * RECORDS * VALUE_BYTES)
  await cluster.kill(2)
  expect(fileBytes(2)).toBeLessThan(records.liveCount * VALUE_BYTES)
  expect((await starts).slice(0, 2)).toMatchObject(Array(2).fill({ status: 'fulfilled' }))
  await records.expectProgress()
  await cluster.restart(2, BIN)
  const indexed = () =>
    Promise.all(cluster.urls.map((url) => metric(url, 'keymesh_key_index_complete')))
  await expect.poll(indexed, { timeout: STEP_MS_MAX }).toEqual([1, 1, 1])
  await records.expectProgress()
  await records.stop()

  // The node that was killed must serve its share of these scans.
  expect(await cluster.waitUntilBalanced(2)).toBe(true)
  await using current = await connect(connection)
  for (let first = 0; first < RECORDS; first += PAGE_KEYS)
    await records.expectRange(first, Math.min(RECORDS, first + PAGE_KEYS), current)
  expect(records.failures).toEqual([])
  for (const node of NODES) {
    expect(fileBytes(node)).toBeGreaterThan(records.liveCount * VALUE_BYTES)
    expect(await metric(cluster.urls[node], 'keymesh_damage_reports_total')).toBe(0)
  }
})
