import { expect, test } from 'vitest'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import { hold, type KeyMesh, type Lock } from '../../../src/client/index.ts'
import { type Simulation, simulate } from '../../../src/testing/index.ts'

const SMALL = { seed: 1, partitions: 2 } as const

async function until(sim: Simulation, condition: () => unknown): Promise<void> {
  while (!(await condition())) await sim.sleep(50)
}

/** The changes from now on, such as `expire api/1`. */
async function follow(kv: KeyMesh, prefix: string): Promise<string[]> {
  const events: string[] = []
  const watch = kv.watch({ prefix })
  await watch.next()
  void (async () => {
    for await (const event of watch) {
      if (event.type === 'put') events.push(`put ${event.key} ${event.value}`)
      if (event.type === 'delete')
        events.push(`${event.expired ? 'expire' : 'delete'} ${event.key}`)
    }
  })()
  return events
}

test('an instance stays through an outage, and registers again after it was cut off', async () => {
  await simulate(SMALL, async (sim) => {
    const [observer, instance] = sim.clients
    const events = await follow(observer, 'api/')
    const tokens: number[] = []
    const holding = hold(instance, 'api/1', { value: 'a', ttl: 4_000 }, async (lock) => {
      tokens.push(lock.token)
      await instance.runtime.sleep(1e6, { signal: lock.signal })
    })
    await until(sim, () => tokens.length > 0)
    for (const node of sim.cluster.nodes.slice(1)) node.kill()
    await sim.sleep(9_000)
    await sim.cluster.heal()
    await sim.sleep(5_000)
    expect([events, tokens]).toEqual([['put api/1 a'], [tokens[0], tokens[0]]])

    const reconnect = sim.cluster.cut([instance])
    await until(sim, () => events.length === 2)
    reconnect()
    await until(sim, () => events.length === 3)
    await instance.close()
    await holding
    await until(sim, () => events.length === 4)
    expect(events.slice(1)).toEqual(['expire api/1', 'put api/1 a', 'expire api/1'])
    await expect(hold(instance, 'api/1')).rejects.toMatchObject({ code: 'closed' })
  })
})

test('a paused leader is replaced, cannot write, and runs one callback at a time', async () => {
  await simulate({ ...SMALL, nodes: 1, clients: 3 }, async (sim) => {
    const [observer, a, b] = sim.clients as unknown as [KeyMesh, KeyMesh, KeyMesh]
    const [stopA, stopB] = [new AbortController(), new AbortController()]
    const steps: string[] = []
    const first = hold(
      a,
      'leader',
      { value: 'a', ttl: 500, signal: stopA.signal },
      async (lock) => {
        steps.push('begin')
        try {
          await a.runtime.sleep(2_000)
          await a.put('state', 'a', { fence: lock })
        } finally {
          steps.push('end')
        }
      }
    )
    await until(sim, () => observer.has('leader'))
    const second = hold(b, 'leader', { value: 'b', owner: 'b', signal: stopB.signal })
    sim.cluster.pauseClient(a, 1_000)
    await until(sim, async () => (await observer.get('leader')) === 'b')
    expect(await observer.lockStatus('leader')).toMatchObject({ held: true, owner: 'b' })
    stopB.abort()
    await second
    await until(sim, () => steps.length > 2)
    expect([steps, await observer.has('state')]).toEqual([['begin', 'end', 'begin'], false])
    await first
    expect(await observer.getMany(['state', 'leader'])).toEqual(['a', undefined])
  })
})

test('errors of the callback and of the arguments reach the caller', async () => {
  await simulate({ ...SMALL, nodes: 1 }, async ({ clients: [kv] }) => {
    const app = kv.namespace('app/')
    const fail = (): never => {
      throw new RangeError('a bug')
    }
    await expect(hold(app, 'leader', { value: 1 }, fail)).rejects.toThrow('a bug')
    const otherFence = () => app.put('x', 1, { fence: { key: 'other', token: 1 } })
    await expect(hold(app, 'leader', {}, otherFence)).rejects.toMatchObject({ code: 'fenced' })
    expect(await kv.lockStatus('app/leader')).toMatchObject({ held: false })
    expect(await kv.has('app/leader')).toBe(false)
    // @ts-expect-error JavaScript callers get an error too
    await expect(hold(kv, 'k', { value: 1, limit: 2 })).rejects.toThrow('cannot be combined')
    await expect(hold(kv, -1 as never)).rejects.toMatchObject({ code: 'invalid_argument' })

    const slot: Lock = await app.lock('{s}', { limit: 1 })
    expect(await app.lockStatus('{s}')).toMatchObject({ limit: 1, holders: 1, shared: true })
    await expect(app.lock('{s}', { limit: 1, wait: 0 })).rejects.toMatchObject({ code: 'locked' })
    await expect(hold(app, '{s}', { limit: 2 })).rejects.toThrow('in use with limit 1')
    await expect(app.put('s', 1, { lease: slot })).rejects.toThrow('the same {tag}')
    await Promise.all(Array.from({ length: 128 }, (_, i) => kv.put(`{s}${i}`, i, { lease: slot })))
    await expect(kv.put('{s}', 1, { lease: slot })).rejects.toMatchObject({ code: 'too_large' })
    const taken = kv.put('{s}0', 1, { lease: slot, ifRevision: 0 })
    await expect(taken).rejects.toMatchObject({ code: 'conflict' })
    await slot.release()
    expect(await kv.scan({ prefix: '{s}' }).next()).toMatchObject({ done: true })
  })
})

test('a key that was deleted or overwritten returns, and its holder keeps the lock', async () => {
  await simulate({ ...SMALL, nodes: 1 }, async (sim) => {
    const [other, instance] = sim.clients
    const events = await follow(other, 'api/')
    const locks: Lock[] = []
    const holding = hold(instance, 'api/1', { value: 'a', ttl: 3_000 }, async (lock) => {
      locks.push(lock)
      await instance.runtime.sleep(1e6, { signal: lock.signal })
    })
    await until(sim, () => locks.length > 0)
    const eventsAfter = async (change: Promise<unknown>): Promise<string[]> => {
      events.length = 0
      await change
      await sim.sleep(1_200)
      return events
    }
    await sim.sleep(100)
    expect(await eventsAfter(other.delete('api/1'))).toEqual(['delete api/1', 'put api/1 a'])
    expect(await eventsAfter(other.put('api/1', 'b'))).toEqual(['put api/1 b', 'put api/1 a'])
    const lease = locks[0] as Lock
    expect(await eventsAfter(instance.put('api/1', 'c', { lease }))).toEqual(['put api/1 c'])

    // Without room for the key, `hold` must not go on as if it were registered.
    await other.delete('api/1')
    await Promise.all([
      expect(holding).rejects.toMatchObject({ code: 'too_large' }),
      ...Array.from({ length: 128 }, (_, i) => other.put(`{api/1}${i}`, i, { lease }))
    ])
    expect([locks.length, await other.lockStatus('api/1')]).toMatchObject([1, { held: false }])
  })
})

const failed = (fields: object): Error => Object.assign(new Error('failed'), fields)

test('an error that follows an abort ends hold only if it has another cause', async () => {
  class APIUserAbortError extends Error {}
  const circular = failed({})
  circular.cause = circular
  const cases: [wrap: (cause: unknown) => Error, afterLoss: string, afterStop: string][] = [
    [() => failed({ name: 'CanceledError' }), 'restarts', 'resolves'],
    [() => failed({ code: 'ERR_ABORTED' }), 'restarts', 'resolves'],
    [() => new APIUserAbortError(), 'restarts', 'resolves'],
    [(cause) => new TypeError('terminated', { cause }), 'restarts', 'resolves'],
    [(cause) => new AggregateError([failed({ cause })]), 'restarts', 'resolves'],
    [() => failed({ code: 'ECONNABORTED' }), 'restarts', 'rejects'],
    [() => circular, 'restarts', 'rejects'],
    [() => new TypeError('a bug'), 'rejects', 'rejects']
  ]
  await simulate({ ...SMALL, nodes: 1 }, async (sim) => {
    const [kv] = sim.clients
    type Interrupt = (stop: AbortController) => unknown
    const outcomeOf = (wrap: (cause: unknown) => Error, interrupt: Interrupt): Promise<string> => {
      const stop = new AbortController()
      let calls = 0
      const lead = async ({ signal }: Lock): Promise<void> => {
        if (++calls > 1) return
        interrupt(stop)
        await kv.runtime.sleep(1e6, { signal }).catch((reason) => Promise.reject(wrap(reason)))
      }
      return hold(kv, 'leader', { ttl: 500, signal: stop.signal }, lead).then(
        () => (calls > 1 ? 'restarts' : 'resolves'),
        () => 'rejects'
      )
    }
    for (const [wrap, ...expected] of cases) {
      const afterLoss = await outcomeOf(wrap, () => sim.cluster.pauseClient(kv, 1_000))
      const afterStop = await outcomeOf(wrap, (stop) => stop.abort('enough'))
      expect([afterLoss, afterStop], String(wrap)).toEqual(expected)
    }
    const cancelled = (): Error => failed({ name: 'CanceledError' })
    await expect(hold(kv, 'leader', {}, () => Promise.reject(cancelled()))).rejects.toThrow(
      'failed'
    )
    expect(await outcomeOf(cancelled, () => kv.close())).toBe('resolves')
  })
})

const FAILURES: Readonly<Record<string, (sim: Simulation, lock: Lock) => Promise<unknown>>> = {
  'did not finish': ({ clients: [kv], sleep }) =>
    kv.transaction(() => sleep(400), { timeout: 200 }),
  lock: async (sim, { signal }) => {
    const reconnect = sim.cluster.cut([sim.clients[0]])
    await until(sim, () => signal.aborted)
    reconnect()
  }
}

test.each(Object.entries(FAILURES))(
  'a callback that keeps failing is reported: %s',
  async (cause, fail) => {
    await simulate({ ...SMALL, nodes: 1 }, async (sim) => {
      const [kv] = sim.clients
      const warnings: string[] = []
      internalsOf(kv, 'test').context.warn = (message, code) => warnings.push(`${code} ${message}`)
      const stop = new AbortController()
      const holding = hold(kv, 'leader', { ttl: 1_000, signal: stop.signal }, (lock) =>
        fail(sim, lock)
      )
      await sim.sleep(90_000)
      stop.abort()
      await holding
      expect(warnings).toHaveLength(2)
      expect(warnings[0]).toMatch(
        new RegExp(`^KEYMESH_HOLD .*"leader" has failed 3 times.*: .*${cause}`)
      )
    })
  }
)
