import { expect, test } from 'vitest'
import { errorOf, ONE_NODE, runProgram } from '../../support/simulation/program.ts'

const FAR = { ...ONE_NODE, checksInvariants: false, knobs: { latencyMs: [20, 20] } } as const

test.each([
  ['one timeout', () => 500],
  ['different timeouts', (i: number) => 1_000 + 300 * (i % 7)]
])('a counter keeps up with steady increments that have %s', async (_, timeoutOf) => {
  await runProgram('steady', FAR, async ({ clients: [kv], runtime }) => {
    await kv.put('n', 0)
    const counts: Promise<unknown>[] = []
    for (let i = 0; i < 500; i++) {
      const counted = kv.increment('n', 1, { timeout: timeoutOf(i) })
      counts.push(counted.then(({ value }) => value, String))
      await runtime.sleep(2)
    }
    expect(await Promise.all(counts)).toEqual(counts.map((_, i) => i + 1))
  })
})

test('writes that travel together each end at their own timeout', async () => {
  await runProgram('own', FAR, async ({ clients: [kv], cluster, runtime }) => {
    await kv.put('n', 0)
    for (const { disk } of cluster.nodes) disk.syncDelayMs = 600
    const startedAt = runtime.monotonic()
    const patient = kv.increment('n')
    const error = await errorOf(kv.increment('n', 1, { timeout: 300 }))
    expect(error).toMatchObject({ code: 'unknown_outcome' })
    expect(runtime.monotonic() - startedAt).toBeLessThan(310)
    expect(await patient).toMatchObject({ value: 1 })
  })
})

test('in an outage, the default timeout runs behind a write with a long one', async () => {
  await runProgram('outage', FAR, async ({ clients: [kv], cluster, runtime }) => {
    await kv.put('k', 0)
    cluster.nodes[0]?.kill()
    await runtime.sleep(4_000)
    const startedAt = runtime.monotonic()
    const patient = kv.increment('k', 1, { timeout: 60_000 })
    expect(await errorOf(kv.put('k', 7))).toMatchObject({ code: 'unavailable' })
    expect(runtime.monotonic() - startedAt).toBeLessThan(5_010)
    cluster.nodes[0]?.boot()
    await patient
    expect(await kv.get('k')).toBe(1)
  })
})

test('a write waits for those that an ended callback has left running', async () => {
  await runProgram('outside', FAR, async ({ clients: [kv] }) => {
    const earlier: Promise<unknown>[] = []
    await kv.transaction(async (tx) => {
      await tx.get('other')
      for (const value of [1, 2, 3])
        earlier.push(kv.outsideTransaction(() => kv.batch([{ put: 'k', value }])))
    })
    await Promise.all([...earlier, kv.put('k', 'last')])
    expect(await kv.get('k')).toBe('last')
  })
})
