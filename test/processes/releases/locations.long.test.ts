import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { fixedPorts } from '../../../cluster/process-cluster.ts'
import { connect } from '../../../src/client/index.ts'
import { LOCATION_FILE } from '../../../src/core/storage/values/location-file.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import { CURRENT_BUILD, LATEST_RELEASE, releasedBuild } from '../../support/processes/released.ts'

// The builds take turns on one store. Each starts from the locations of values that the other has
// saved, and an outdated location would return an outdated value.

/** A node saves the locations only if they take over 1 MiB. */
const RECORDS = 100_000
const BATCH = 100
/** One batch in so many is overwritten and read. */
const SAMPLE = 50
/** The format and the hash seed, which a node draws anew unless it has read the file. */
const HEADER_BYTES = 5

const keysOf = (batch: number): string[] =>
  Array.from({ length: BATCH }, (_, i) => `{${batch}}${i}`)
const valueIn = (key: string, round: number): string => `${key} ${round} `.padEnd(520, 'x')

test('saved locations outlast an update and a rollback', { timeout: 300_000 }, async ({ skip }) => {
  const old = releasedBuild(LATEST_RELEASE) ?? skip()
  await using sandbox = new NodeSandbox()
  const options = { nodes: 1, partitions: 4, program: old.programUrl, portsOf: await fixedPorts(1) }
  const cluster = await sandbox.cluster(options).start()
  await using kv = await connect({ seeds: cluster.seeds, timeout: READY_MS_MAX })
  const write = (batch: number, round: number) =>
    kv.batch(keysOf(batch).map((put) => ({ put, value: valueIn(put, round) })))
  const batches = Array.from({ length: RECORDS / BATCH }, (_, batch) => batch)
  const unwritten = batches.values()
  const load = async (): Promise<void> => {
    for (const batch of unwritten) await write(batch, 0)
  }
  await Promise.all(Array.from({ length: 8 }, load))
  const file = join(cluster.directoryOf(0), 'state', LOCATION_FILE)
  // A running node replaces the file from time to time.
  const readHeader = async (): Promise<number> => {
    let header = 0
    const read = (): number => {
      header = readFileSync(file).readUIntBE(0, HEADER_BYTES)
      return header
    }
    await expect.poll(read, { timeout: READY_MS_MAX }).toBeGreaterThan(0)
    return header
  }
  const stop = async (isOld: boolean): Promise<void> => {
    await readHeader()
    await cluster.kill(0, 'SIGTERM')
    if (existsSync(file) || !isOld) return
    // The old build leaves no file if it stops during such a replacement.
    await cluster.restart(0, old.programUrl)
    for (const batch of batches) await kv.getMany(keysOf(batch))
    await stop(isOld)
  }

  for (const [round, { programUrl }] of [CURRENT_BUILD, old, CURRENT_BUILD].entries()) {
    await stop(programUrl !== old.programUrl)
    const header = await readHeader()
    await cluster.restart(0, programUrl)
    expect(await readHeader()).toBe(header)
    for (const batch of batches.filter((one) => one % SAMPLE === 0)) {
      const [changed, kept] = [keysOf(batch), keysOf(batch + 1)]
      expect(await kv.getMany(changed)).toEqual(changed.map((key) => valueIn(key, round)))
      expect(await kv.getMany(kept)).toEqual(kept.map((key) => valueIn(key, 0)))
      await write(batch, round + 1)
    }
  }
})
