import { expect, test } from 'vitest'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import type { Simulation } from '../../../src/testing/api.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { HOUR_MS } from '../../support/backup/snapshot-fixture.ts'
import { momentOf, restoreToMoment } from './moment-fixture.ts'

const YEAR_MS = 365 * 24 * HOUR_MS
const RECORDED_MS = 7_000

interface Scene {
  readonly kv: KeyMesh
  /** What the clocks of the nodes show. */
  date(): Date
  /** Sets all of them, and waits until the cluster has recorded that. */
  setClocks(byMs: number): Promise<void>
}

async function run(nodes: number, program: (scene: Scene) => Promise<void>): Promise<void> {
  await simulate({ seed: 1, nodes, partitions: 2, history: HOUR_MS }, (sim: Simulation) => {
    const [kv] = sim.clients
    let shiftMs = 0
    const setClocks = (byMs: number): Promise<void> => {
      shiftMs += byMs
      for (const node of sim.cluster.nodes) node.shiftClock(byMs)
      return kv.runtime.sleep(RECORDED_MS)
    }
    return program({ kv, setClocks, date: () => new Date(kv.runtime.now() + shiftMs) })
  })
}

/** Returns a date at which the key has the value. */
async function write({ kv, date }: Scene, value: string): Promise<Date> {
  await kv.put('order', value)
  await kv.runtime.sleep(100)
  const at = date()
  await kv.runtime.sleep(100)
  return at
}

async function read({ kv }: Scene, at: Date | string): Promise<unknown> {
  await using snapshot = await kv.snapshot({ at })
  return await snapshot.get('order')
}

const ambiguous = (reason: RegExp) => ({
  code: 'invalid_argument',
  message: expect.stringMatching(new RegExp(`ambiguous, because the clocks were ${reason.source}`))
})

test.each([
  [1, -3_000],
  [3, 20_000],
  [1, 20 * YEAR_MS],
  [3, -20 * YEAR_MS]
])('dates are right on %d nodes whose clocks were set by %d ms', (nodes, byMs) =>
  run(nodes, async (scene) => {
    const { kv, date } = scene
    await kv.put('session', 1, { ttl: 60_000 })
    const startedAt = kv.runtime.monotonic()
    await scene.setClocks(byMs)
    await kv.runtime.sleep(3_000)
    const start = await write(scene, 'open')
    const at = await write(scene, 'paid')
    await write(scene, 'mistake')
    expect((await restoreToMoment(kv, { at, prefix: 'order' })).changes).toHaveLength(1)
    expect(await kv.get('order')).toBe('paid')
    await using past = await kv.snapshot({ at })
    expect(past.time).toEqual(at)
    await using present = await kv.snapshot()
    expect(+present.time).toBeCloseTo(+date(), -3)
    for await (const event of kv.watch({ prefix: 'order', since: start })) {
      if (event.type !== 'put') continue
      expect([event.value, Math.round((+at - (event.time ?? 0)) / 100)]).toEqual(['paid', 1])
      break
    }
    for await (const { type, time } of kv.changes({ prefix: 'order', from: start })) {
      if (type !== 'changes') continue
      expect(time).toBeCloseTo(+at, -4)
      break
    }
    const leftMs = 60_000 - (kv.runtime.monotonic() - startedAt)
    expect((await kv.getEntry('session'))?.expiresIn).toBeCloseTo(leftMs, -2)
  })
)

test('a date that the clocks have shown twice is refused, but a duration works', () =>
  run(1, async (scene) => {
    await scene.kv.runtime.sleep(30_000)
    const before = await write(scene, 'first')
    await scene.setClocks(-20_000)
    const twice = await write(scene, 'second')
    for (const at of [before, twice, new Date(+before - 20_000)])
      await expect(read(scene, at)).rejects.toMatchObject(ambiguous(/set back by 20s at/))
    expect(await read(scene, await momentOf(scene.kv, '3s'))).toBe('first')
    await scene.kv.runtime.sleep(20_000)
    expect(await read(scene, await write(scene, 'third'))).toBe('third')
  }))

test('after clocks were wrong for a while, only the dates of that time are refused', () =>
  run(1, async (scene) => {
    const before = await write(scene, 'before')
    await scene.setClocks(YEAR_MS)
    const during = await write(scene, 'during')
    await scene.setClocks(-YEAR_MS)
    expect(await read(scene, await write(scene, 'after'))).toBe('after')
    expect(await read(scene, before)).toBe('before')
    for (const at of [during, new Date(+during - YEAR_MS)])
      await expect(read(scene, at)).rejects.toMatchObject(ambiguous(/set back by 365d/))
  }))

test('a date from before the oldest correction that the map keeps is refused', () =>
  run(1, async (scene) => {
    await scene.setClocks(YEAR_MS)
    const early = await write(scene, 'early')
    for (let i = 0; i < 32; i++) await scene.setClocks(i % 2 === 0 ? -YEAR_MS : YEAR_MS)
    await expect(read(scene, early)).rejects.toMatchObject(ambiguous(/set at .* and often since/))
  }))
