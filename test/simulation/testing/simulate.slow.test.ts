import { readFile } from 'node:fs/promises'
import { Readable } from 'node:stream'
import { setImmediate, setTimeout } from 'node:timers/promises'
import { expect, test } from 'vitest'
import type { SimulateOptions, Simulation } from '../../../src/testing/api.ts'
import { SimulationError } from '../../../src/testing/errors.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { scaled } from '../../scale.ts'

const SMALL = { seed: 1, nodes: 1, partitions: 1 }
const FAULTY = {
  partitions: 2,
  faults: ['kill', 'cut', 'clock', 'pause'],
  faultDuration: scaled(4_000, 20_000),
  timeout: 60_000
} as const

const timeOf = (fault: string): number => Number.parseInt(fault, 10)

async function failureOf(
  options: SimulateOptions,
  program: (simulation: Simulation) => unknown
): Promise<SimulationError> {
  const error = await simulate(options, program).catch((reason: unknown) => reason)
  expect(error).toBeInstanceOf(SimulationError)
  return error as SimulationError
}

async function countUnderLock({ clients, cluster, sleep, random, external }: Simulation) {
  const watch = clients[0].watch<number>({ key: 'count' })
  await watch.next()
  await Promise.all(
    clients.map(async (kv) => {
      for await (const _ of Readable.from([1, 2, 3])) {
        const lock = await kv.lock('count', { ttl: 60_000, wait: Number.POSITIVE_INFINITY })
        const count = (await kv.get<number>('count')) ?? 0
        await Promise.all([sleep(random() * 2_000), setImmediate(), external(() => setTimeout(1))])
        await kv.put('count', count + 1, { fence: lock })
        await lock.release()
      }
    })
  )
  await cluster.heal()
  const counts: number[] = []
  for await (const change of watch)
    if (change.type === 'put' && counts.push(change.value) === 6) break
  return counts
}

test('a seed determines the run, also beside another simulation', async () => {
  for (let seed = 1; seed <= scaled(1, 20); seed++) {
    const run = (each: number) => simulate({ ...FAULTY, seed: each }, countUnderLock)
    const first = await run(seed)
    const [other, again] = await Promise.all([run(-seed), run(seed)])
    expect(first.value).toEqual([1, 2, 3, 4, 5, 6])
    expect(first.faults).not.toEqual([])
    expect(again).toEqual(first)
    expect(other.trace).not.toBe(first.trace)
  }
})

test('a failure names its seed and faults, and the seed replays it', async () => {
  const program = ({ cluster, random }: Simulation) => {
    cluster.nodes[0].kill()
    throw new RangeError(`drew ${random()}`)
  }
  const error = await failureOf({ ...SMALL, seed: undefined }, program)
  expect(error.cause).toBeInstanceOf(RangeError)
  expect(error.message).toContain('0 ms: node1 is killed')
  expect(error.message).toContain(`{ seed: ${error.seed} }`)
  const { message, trace } = await failureOf({ ...SMALL, seed: Number(error.seed) }, program)
  expect([message, trace]).toEqual([error.message, error.trace])
})

test.each<[string, (simulation: Simulation) => unknown, string]>([
  ['a real timer', () => setTimeout(1), 'outside the simulation'],
  ['a file', ({ clients }) => readFile('LICENSE').then(() => clients[0].get('a')), 'outside the'],
  ['nothing', () => new Promise(() => {}), 'a promise that never settles'],
  ['too long', ({ sleep }) => sleep(50_000), 'timeLimit of 40000 ms'],
  [
    'a call in external',
    ({ clients, external }) => external(() => clients[0].get('a')),
    'is paused'
  ]
])('a program that waits for %s is reported', async (_, program, message) => {
  expect((await failureOf({ ...SMALL, timeLimit: 40_000 }, program)).message).toContain(message)
})

test('killed, paused and isolated clients lose their locks', async () => {
  await simulate({ ...SMALL, clients: 1 }, async ({ clients: [kv], cluster }) => {
    for (const fault of ['kill', 'pause', 'cut']) {
      const holder = await cluster.connect()
      await holder.lock(fault, { ttl: 500 })
      await expect(kv.lock(fault, { wait: 1_000 })).rejects.toMatchObject({ code: 'locked' })
      if (fault === 'kill') cluster.killClient(holder)
      else if (fault === 'pause') cluster.pauseClient(holder.namespace('a'), 5_000)
      else cluster.cut([holder])
      await kv.lock(fault, { wait: 2_000 })
    }
  })
})

test('a spawned process starts again after a kill, and exits when it has finished', async () => {
  await simulate(SMALL, async ({ clients: [other], cluster }) => {
    const starts = await cluster.spawn(async (kv) => {
      await kv.lock('job', { ttl: 500 })
      const { value } = await kv.increment('starts')
      if (value === 1) cluster.killClient(kv)
      await kv.runtime.sleep(10)
      return value
    })
    expect(starts).toBe(2)
    await other.lock('job')
    await expect(cluster.spawn(() => Promise.reject(new RangeError('own')))).rejects.toThrow('own')
  })
})

test('crashes hit only spawned processes, and let a long one finish', async () => {
  const options = { ...SMALL, faults: ['crash'] } as const
  const { faults } = await simulate(options, ({ cluster }) =>
    cluster.spawn((kv) => kv.runtime.sleep(10_000))
  )
  expect(faults.map((fault) => fault.split(': ')[1])).toEqual(
    [3, 4, 5].map((client) => `client${client} is killed`)
  )
  expect((await failureOf(options, () => {})).message).toContain('cluster.spawn()')
})

test('faults can be made short, and kept from overlapping', async () => {
  const options = { ...SMALL, faults: ['cut'], faultDuration: 500, faultOverlap: false } as const
  const { faults } = await simulate(options, ({ sleep }) => sleep(10_000))
  expect(faults.length).toBeGreaterThan(6)
  faults.forEach((fault, i) => {
    expect(fault).toContain(i % 2 === 0 ? 'isolates' : 'reconnects')
    if (i % 2 === 1) expect(timeOf(fault) - timeOf(faults[i - 1] ?? '')).toBeLessThan(500)
  })
})

test('a failure from an outage says what to do about it', async () => {
  const { message } = await failureOf({ ...SMALL, timeout: 100 }, ({ clients, cluster }) => {
    cluster.cut([clients[0]])
    return clients[0].get('a')
  })
  expect(message).toContain('raise timeout')
})

test('the runtime of a client uses virtual time', async () => {
  await simulate(SMALL, async ({ clients: [{ runtime }] }) => {
    const [start, controller] = [runtime.now(), new AbortController()]
    runtime.after(100, () => controller.abort('cancelled timer'))()
    runtime.after(250, () => controller.abort('stop'))
    await expect(runtime.sleep(1_000, { signal: controller.signal })).rejects.toBe('stop')
    expect(runtime.now() - start).toBe(250)
    expect(runtime.randomBytes(8)).not.toEqual(runtime.randomBytes(8))
    await expect(runtime.sleep(Number.NaN)).rejects.toThrow('not NaN')
  })
})

test.each([
  [{ fault: [] }, 'unknown option fault'],
  [{ faults: ['fire'] }, 'unknown fault "fire"; the valid faults are kill, cut, clock, pause'],
  [{ faults: 'kill' }, "faults must be 'all' or an array"],
  [{ faultDuration: 0 }, 'faultDuration must be'],
  [{ faultOverlap: 'no' }, 'faultOverlap must be true or false'],
  [{ partitions: 3 }, 'power of two, not 3'],
  [{ nodes: 3, replicas: 5 }, 'replicas must be'],
  [{ seed: {} }, 'seed must be']
])('rejects the options %j', async (options, message) => {
  await expect(simulate(options as SimulateOptions, () => {})).rejects.toThrow(message)
})

test('a call that was sent during a short cut completes after it', async () => {
  await simulate(SMALL, async ({ clients: [kv], cluster }) => {
    await kv.put('key', 1)
    const reconnect = cluster.cut([kv])
    const read = kv.get('key')
    await kv.runtime.sleep(100)
    reconnect()
    // This reply shows the client that the node is alive.
    await kv.get('other')
    expect(await read).toBe(1)
  })
})

test('a reply that a short cut interrupted arrives after it', async () => {
  await simulate(SMALL, async ({ clients: [kv], cluster }) => {
    const value = 'x'.repeat(100_000)
    await kv.put('key', value)
    const reads = Array.from({ length: 30 }, () => kv.get('key'))
    await reads[0]
    const reconnect = cluster.cut([kv])
    await kv.runtime.sleep(500)
    reconnect()
    await kv.get('other')
    expect((await Promise.all(reads)).every((read) => read === value)).toBe(true)
  })
})
