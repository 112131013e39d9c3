import { AsyncLocalStorage } from 'node:async_hooks'
import { expect, test } from 'vitest'
import type { KeyMesh, KeyMeshError } from '../../../src/client/index.ts'
import { keyIn, ONE_NODE, type Program, runProgram } from '../../support/simulation/program.ts'

// Each test makes more calls at once than the window admits.

const MANY = 2_500

function run(seed: string, use: (program: Program) => Promise<void>): Promise<void> {
  return runProgram(seed, { ...ONE_NODE, checksInvariants: false }, use)
}

function slowDown({ cluster }: Program, syncMs: number): void {
  for (const { disk } of cluster.nodes) disk.syncDelayMs = syncMs
}

const all = <T>(count: number, call: (i: number) => Promise<T>): Promise<T[]> =>
  Promise.all(Array.from({ length: count }, (_, i) => call(i)))

test('a burst that outlasts the default timeout succeeds', async () => {
  await run('burst', async (program) => {
    const kv = await program.connect('hurried', 1_000)
    slowDown(program, 140)
    const startedAt = program.runtime.monotonic()
    await all<unknown>(4 * MANY, (i) =>
      i % 4 === 0 ? kv.batch([{ put: `k${i}`, value: i }]) : kv.put(`k${i}`, i)
    )
    expect(program.runtime.monotonic() - startedAt).toBeGreaterThan(1_000)
    expect(await all(MANY, (i) => kv.get(`k${i}`))).toEqual(await all(MANY, async (i) => i))
  })
})

test('calls that get no turn within their own timeout are refused cheaply', async () => {
  await run('refused', async (program) => {
    const [kv] = program.clients
    slowDown(program, 60)
    await kv.put('warm', 0)
    const startedAt = program.runtime.monotonic()
    const update = (i: number) => kv.transaction(async (tx) => tx.put(`k${i}`, i), { timeout: 400 })
    const ends = await all(2 * MANY, (i) => update(i).catch((error: KeyMeshError) => error))
    expect(program.runtime.monotonic() - startedAt).toBeLessThan(410)
    const errors = ends.filter((end) => end !== undefined)
    expect(new Set(errors.map(({ code }) => code))).toEqual(new Set(['overloaded']))
    expect(errors.filter(({ stack }) => !stack?.includes('\n')).length).toBeGreaterThan(MANY / 2)
    expect(await kv.count({ prefix: 'k' })).toBe(ends.length - errors.length)
  })
})

test('callbacks that wait for each other all run, each in the context of its caller', async () => {
  await run('barrier', async ({ clients: [kv] }) => {
    const storage = new AsyncLocalStorage<number>()
    const everyone = Promise.withResolvers<void>()
    let arrived = 0
    const callback = async (): Promise<number | undefined> => {
      if (++arrived === MANY) everyone.resolve()
      await everyone.promise
      return storage.getStore()
    }
    const contexts = await all(MANY, (i) => storage.run(i, () => kv.transaction(callback)))
    expect(contexts).toEqual(await all(MANY, async (i) => i))
  })
})

test('the calls of an admitted callback need no room', async () => {
  await run('nested', async ({ clients: [kv] }) => {
    const options = { retryOverloaded: false }
    const inner = () => kv.get('k', { ...options, consistency: 'eventual' })
    const outer = () => kv.outsideTransaction(() => kv.get('k', options))
    const released = Promise.withResolvers<void>()
    const fillers = all(1_023, () => kv.transaction(() => released.promise))
    const nested = kv.transaction(() => Promise.all([inner(), outer()]))
    await expect(kv.get('k', options)).rejects.toMatchObject({ code: 'overloaded' })
    await nested
    released.resolve()
    await fillers
  })
})

test('an aborted callback that waits never runs, and close waits for the others', async () => {
  await run('close', async ({ clients: [kv] }) => {
    const reads = all(MANY, (i) => kv.get(`k${i}`))
    const controller = new AbortController()
    let hasRun = false
    const aborted = kv.transaction(async () => (hasRun = true), { signal: controller.signal })
    controller.abort('stop')
    await expect(aborted).rejects.toBe('stop')
    await Promise.all([kv.close(), reads])
    expect(hasRun).toBe(false)
  })
})

test.each([200, 900])('a close amid a burst leaves no outcome unknown: %i ms', async (delayMs) => {
  await run('close', async ({ clients: [kv], cluster }) => {
    await kv.batch([0, 1, 2, 3].map((partition) => ({ delete: keyIn(partition, 'warm') })))
    cluster.network.delay = () => delayMs
    const ends = all(4 * MANY, (i) =>
      kv.batch([{ put: `k${i}`, value: i }]).then(
        () => 'ok',
        ({ code }: KeyMeshError) => code
      )
    )
    await kv.close()
    expect(new Set(await ends)).toEqual(new Set(['ok', 'closed']))
  })
})

test('the default timeout does not run while a transaction waits for room at its node', async () => {
  await run('held', async ({ clients: [kv], cluster }) => {
    await kv.batch([0, 1, 2, 3].map((partition) => ({ delete: keyIn(partition, 'warm') })))
    cluster.network.delay = () => 900
    const ends = await all(MANY, (i) =>
      kv.batch([{ put: `k${i}`, value: i }]).then(
        () => 'ok',
        ({ code }: KeyMeshError) => code
      )
    )
    expect(new Set(ends)).toEqual(new Set(['ok']))
  })
})

const UNWINDOWED: Record<string, (kv: KeyMesh, name: string) => Promise<unknown>> = {
  scan: (kv, name) =>
    kv
      .scan({ prefix: `{${name}}` })
      [Symbol.asyncIterator]()
      .next(),
  count: (kv, name) => kv.count({ prefix: `{${name}}` }),
  clear: (kv, name) => kv.clear({ prefix: `{${name}}` }),
  lock: (kv, name) => kv.lock(name, { ttl: 600_000 })
}

test.each(Object.entries(UNWINDOWED))('nor while a %s does', async (name, call) => {
  await run(name, async (program) => {
    const kv = await program.connect('default', 5_000)
    await kv.batch([0, 1, 2, 3].map((partition) => ({ delete: keyIn(partition, 'warm') })))
    program.cluster.network.delay = () => 400
    const startedAt = program.runtime.monotonic()
    await all(3 * MANY, (i) => call(kv, `k${i}`))
    expect(program.runtime.monotonic() - startedAt).toBeGreaterThan(5_000)
  })
})

test('nor while a write waits behind a write of its key that waits for room', async () => {
  await run('behind', async (program) => {
    const { runtime, cluster } = program
    const kv = await program.connect('default', 1_000)
    const key = (name: string) => `{one partition}${name}`
    await kv.put(key('warm'), 0)
    cluster.network.delay = () => 100
    const locks = all(4_000, (i) => kv.lock(key(`lock${i}`), { ttl: 600_000 }))
    // The first two share a command.
    const write = (value: number) => [
      kv.put(key('first'), value),
      kv.put(key('second'), value),
      kv.batch([{ put: key('in a batch'), value }])
    ]
    const startedAt = runtime.monotonic()
    const held = Promise.all(write(1)).then(() => runtime.monotonic() - startedAt)
    await runtime.sleep(1)
    const behind = await Promise.allSettled(write(2))
    expect(behind.filter(({ status }) => status === 'rejected')).toEqual([])
    expect(await held).toBeGreaterThan(1_200)
    await locks
  })
})
