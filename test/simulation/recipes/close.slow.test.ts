import { expect, test } from 'vitest'
import { hold, type KeyMesh, type Lock } from '../../../src/client/index.ts'
import { queue } from '../../../src/layers/queue/index.ts'
import { type Simulation, simulate } from '../../../src/testing/index.ts'
import { SMALL, until } from './queue-fixture.ts'

// Goal: a closing client gives up no lock while a callback runs under it.

const CLOSE_GRACE_MS = 5_000
const AT_ONCE_MS = 100

const aborted = (signal: AbortSignal): Promise<unknown> =>
  new Promise((resolve) => signal.addEventListener('abort', resolve))

interface Task {
  readonly ttl: number
  run(signal: AbortSignal): Promise<void>
}

/** Each runs a task under a lock for which all clients compete. */
const RUNNERS = {
  hold: (kv: KeyMesh, { ttl, run }: Task) =>
    hold(kv, 'leader', { ttl, value: 1 }, ({ signal }) => run(signal)),
  semaphore: (kv: KeyMesh, { ttl, run }: Task) =>
    hold(kv, 'leader', { ttl, limit: 1 }, ({ signal }) => run(signal)),
  'hold within hold': (kv: KeyMesh, task: Task): Promise<void> =>
    hold(kv, `outer${kv.runtime.random()}`, {}, () => RUNNERS.hold(kv, task)),
  'lock within hold': (kv: KeyMesh, { ttl, run }: Task) =>
    hold(kv, `outer${kv.runtime.random()}`, {}, async () => {
      await using lock = await kv.lock('leader', { ttl, wait: Number.POSITIVE_INFINITY })
      await run(lock.signal)
    }),
  worker: (kv: KeyMesh, { ttl, run }: Task) =>
    queue(kv, 'q').work({ ttl }, async ({ signal, attempt }) => {
      expect(attempt).toBe(1)
      await run(signal)
    })
}
const KINDS = Object.keys(RUNNERS) as (keyof typeof RUNNERS)[]

/** Closes a client whose task then runs for `stopMs`. Returns the times since `close`. */
async function handOver(sim: Simulation, kind: keyof typeof RUNNERS, ttl: number, stopMs: number) {
  const [old, next] = sim.clients
  const times: Record<string, number> = {}
  const record = (event: string): void => {
    times[event] = sim.monotonic()
  }
  await queue(next, 'q').add(1)
  const running = RUNNERS[kind](old, {
    ttl,
    async run(signal) {
      record('started')
      await aborted(signal)
      await sim.sleep(stopMs)
      record('stopped')
    }
  })
  await until(sim, () => 'started' in times)
  void RUNNERS[kind](next, { ttl, run: async () => record('replaced') })
  await sim.sleep(500)
  const start = sim.monotonic()
  await Promise.all([old.close().then(() => record('closed')), running])
  await until(sim, () => 'replaced' in times)
  const since = (event: string): number => (times[event] as number) - start
  return { stopped: since('stopped'), closed: since('closed'), replaced: since('replaced') }
}

test.each(KINDS)('%s: the lock is renewed until the callback ends, then released', async (kind) => {
  for (const ttl of [1_000, 60_000]) {
    await simulate(SMALL, async (sim) => {
      const { stopped, closed, replaced } = await handOver(sim, kind, ttl, 3_000)
      expect(stopped).toBeLessThan(3_000 + AT_ONCE_MS)
      expect(Math.min(closed, replaced)).toBeGreaterThan(stopped)
      expect(Math.max(closed, replaced)).toBeLessThan(stopped + 500)
    })
  }
})

test.each(KINDS)('%s: the lock of a callback that does not end in time expires', async (kind) => {
  await simulate(SMALL, async (sim) => {
    const { stopped, closed, replaced } = await handOver(sim, kind, 10_000, 8_000)
    expect(closed).toBeLessThan(CLOSE_GRACE_MS + AT_ONCE_MS)
    expect(replaced).toBeGreaterThan(stopped)
    expect(replaced).toBeLessThan(CLOSE_GRACE_MS + 11_000)
  })
})

test('a callback that never ends keeps only its own lock, and no worker with a grace', async () => {
  await simulate(SMALL, async (sim) => {
    const [kv, other] = sim.clients
    let started = 0
    const hang = (): Promise<never> => new Promise(() => started++)
    await queue(kv, 'q').add(1)
    const working = queue(kv, 'q').work({ grace: 100 }, hang)
    void hold(kv, 'stuck', {}, hang)
    const prompt = hold(kv, 'prompt')
    await until(sim, async () => started === 2 && (await other.lockStatus('prompt')).held)
    const start = sim.monotonic()
    const closing = kv.close()
    await Promise.all([prompt, working])
    expect(sim.monotonic() - start).toBeLessThan(AT_ONCE_MS)
    expect(await other.lockStatus('prompt')).toMatchObject({ held: false })
    await closing
    await kv.close()
    expect(sim.monotonic() - start).toBeLessThan(CLOSE_GRACE_MS + AT_ONCE_MS)
    expect(await other.lockStatus('stuck')).toMatchObject({ held: true })
  })
})

test.each([true, false])(
  'a callback closes its own client, and awaits that: %s',
  async (awaits) => {
    await simulate(SMALL, async (sim) => {
      const [kv, other] = sim.clients
      const start = sim.monotonic()
      await hold(kv, 'leader', {}, async ({ signal }) => {
        const closing = kv.close()
        expect(signal.reason).toMatchObject({ code: 'closed' })
        if (awaits) await closing
        expect(await other.lockStatus('leader')).toMatchObject({ held: true })
      })
      expect(sim.monotonic() - start).toBeLessThan(awaits ? CLOSE_GRACE_MS + 500 : 500)
      expect(await other.lockStatus('leader')).toMatchObject({ held: awaits })
    })
  }
)

test('a fenced write that began before close commits, and a later one is refused', async () => {
  await simulate(SMALL, async (sim) => {
    const [kv, other] = sim.clients
    const started = Promise.withResolvers<Lock>()
    const holding = hold(kv, 'leader', { ttl: 500 }, async (lock) => {
      started.resolve(lock)
      await aborted(lock.signal)
      const late = kv.put('late', 1, { fence: lock })
      await expect(late).rejects.toMatchObject({ code: 'closed', outcome: 'not_applied' })
    })
    const lock = await started.promise
    const early = kv.transaction(async (tx) => {
      tx.require(lock)
      await sim.sleep(2_000)
      tx.put('early', 1)
    })
    await Promise.all([kv.close(), holding, early])
    expect(await other.getMany(['early', 'late'])).toEqual([1, undefined])
    expect(await other.lockStatus('leader')).toMatchObject({ held: false })
  })
})

test('close ends in time without a majority', async () => {
  await simulate({ seed: 1, partitions: 2 }, async (sim) => {
    const [kv] = sim.clients
    const holding = [hold(kv, 'leader'), hold(kv, 'leader')]
    await until(sim, async () => (await kv.lockStatus('leader')).held)
    for (const node of sim.cluster.nodes.slice(1)) node.kill()
    const start = sim.monotonic()
    await Promise.all([kv.close(), ...holding])
    expect(sim.monotonic() - start).toBeLessThan(CLOSE_GRACE_MS + AT_ONCE_MS)
  })
})
