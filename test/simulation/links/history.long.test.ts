import { describe, expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import { scanTarget } from '../../../src/client/keys/scan.ts'
import { mirror } from '../../../src/client/watches/mirror.ts'
import { readConsistently } from '../../../src/layers/moments/consistent-read.ts'
import { WHOLE_SCAN } from '../../../src/layers/moments/scan-batches.ts'
import { rawOf } from '../../support/backup/stores-fixture.ts'
import type { Program } from '../../support/simulation/program.ts'
import { momentOf, restoreToMoment } from '../backup/moment-fixture.ts'
import { configure, contentsOf, Ledger, withHistory } from '../changes/fixture.ts'
import { link } from './shapes.ts'

// Goal: with the default timeout, a moment can be read over any link that suffices for a scan. A
// feed retries without end, so it must also advance on a thinner one.

const PARTITIONS = 64
const BYTES = 4_000_000
const FEED_MS_MAX = 180_000

async function exportAll(kv: KeyMesh) {
  const target = scanTarget(internalsOf(kv, 'the test').namespace, {}, PARTITIONS)
  return await readConsistently(rawOf(kv), {
    prefix: utf8(''),
    needsPages: true,
    onWarning: expect.unreachable,
    load: (view) => view.scan({ ...WHOLE_SCAN, ...target }),
    async use(batches, { type }) {
      let keys = 0
      for await (const batch of batches) keys += batch.length
      return { keys, isOneMoment: type !== 'live' }
    }
  })
}

type Scenario = (far: KeyMesh, program: Program & { readonly from: string }) => Promise<void>

describe.each([20, 1_000])('%d keys at a distance of 600 ms', (keys) => {
  function scenario(name: string, mbitPerSecond: number, run: Scenario): void {
    const fillAndRun = async (program: Program): Promise<void> => {
      const [near] = program.clients
      const from = String(await momentOf(near))
      const value = 'x'.repeat(BYTES / keys)
      for (let i = 0; i < keys; i++) await near.put(`k${i}`, value)
      program.cluster.network.shape(['far'], ['node1'], link(600, mbitPerSecond))
      await run(await program.connect('far'), { ...program, from })
    }
    test(name, () => withHistory(name, fillAndRun, { partitions: PARTITIONS, logs: 2 }))
  }

  scenario('a snapshot', 10, async (kv) => {
    await using snapshot = await kv.snapshot()
    expect((await contentsOf(snapshot)).size).toBe(keys)
  })

  scenario('an export, also if history has just been turned off', 10, async (kv, program) => {
    expect(await exportAll(kv)).toEqual({ keys, isOneMoment: true })
    await configure(program, { historyMs: 0 })
    expect(await exportAll(kv)).toEqual({ keys, isOneMoment: true })
  })

  scenario('a feed that catches up or loads', 1, async (kv, { from, runtime }) => {
    for (const options of [{ from }, { initial: true }]) {
      const [ledger, deadline] = [new Ledger(), runtime.now() + FEED_MS_MAX]
      const isOver = (): boolean => ledger.values.size === keys || runtime.now() > deadline
      await ledger.follow(kv.changes(options), isOver)
      expect(ledger.values.size).toBe(keys)
    }
  })

  scenario('a mirror', 1, async (kv) => {
    for (const consistent of [false, true]) {
      await using copy = await mirror(kv, { consistent, timeout: FEED_MS_MAX })
      expect(copy.size).toBe(keys)
    }
  })

  scenario('a restore', 1, async (kv, { clients: [near] }) => {
    const at = await momentOf(near)
    for (let i = 0; i < keys; i++) await near.delete(`k${i}`)
    expect((await restoreToMoment(kv, { at })).changes).toHaveLength(keys)
  })
})
