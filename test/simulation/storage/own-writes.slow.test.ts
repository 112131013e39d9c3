import { expect, test } from 'vitest'
import { seededRandom } from '../../../src/base/platform/random.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import type { LogReplica } from '../../../src/core/replication/log/log-replica.ts'
import type { NodeServer } from '../../../src/core/server/node.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { longTest } from '../../long-test.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import {
  errorOf,
  keyIn,
  ONE_NODE,
  type Program,
  runProgram
} from '../../support/simulation/program.ts'
import { limitStore, limitStoreAndLog } from '../faults/disk-space.ts'
import { FULL_HISTORY } from '../faults/history.ts'
import { SMALL_DISK_LIMITS, SMALL_LOG_LIMITS } from '../faults/small-disks.ts'
import { Connection } from '../redis/connection.ts'

// Goal: whatever callers do, a node keeps the room to delete and to collect. The invariants of the
// simulator fail a run in which a disk stays full.

const { diskLowBytes: LOW_BYTES, diskFullBytes: FULL_BYTES } = SMALL_DISK_LIMITS
const KEYS = Array.from({ length: 100 }, (_, i) => `session/${i}`)
const VALUE_BYTES = 4_000
const CHECK_MS = 50
const ttl = 3_600_000
const SMALL = { limits: SMALL_DISK_LIMITS, logs: 1 }
const random = seededRandom('values')
const newValue = (): string => Buffer.from(random.bytes(0.75 * VALUE_BYTES)).toString('base64')
const freeBytesOf = (of: SimulatedNode['disk' | 'store']): number => of.space().freeBytes
const fileBytesOf = ({ server }: SimulatedNode) => server?.services.cache.values.fileBytes ?? 0
const followersOf = ({ cluster }: Program): SimulatedNode[] =>
  cluster.nodes.filter(({ server }) => !server?.nodeReplicas.get(1)?.isLeader)

type Write = (kv: KeyMesh, key: string, round: number) => Promise<unknown>

const WRITES: Readonly<Record<string, Write>> = {
  renewals: (kv, key) => kv.put(key, newValue(), { ttl }),
  touches: (kv, key) => kv.touch(key, ttl),
  'leased puts': async (kv, key, round) =>
    await kv.put(`${key}/${round}`, newValue(), { lease: await kv.lock(`${key}/${round}`) }),
  locks: (kv, key, round) => kv.lock(`${key}/${round}`.padEnd(1_000, '.')),
  'cleanups that add keys': (kv, key, round) =>
    kv.txn({ ops: [{ put: `${key}/${round}`, value: newValue() }] }, { allowLowDisk: true })
}

/** `runProgram` omits the checks that follow no event of a replica, such as that of the disks. */
const runChecked: typeof runProgram = (seed, options, run) =>
  runProgram(seed, options, (program) => {
    const { invariants, nodes, sim } = program.cluster
    const { timers } = sim.spawn('checks')
    const check = (): void => {
      invariants.check(nodes, sim.now)
      timers.after(CHECK_MS, check)
    }
    timers.after(CHECK_MS, check)
    return run(program)
  })

async function fill({ clients: [kv], runtime }: Program): Promise<void> {
  await Promise.all(KEYS.map((key) => kv.put(key, newValue(), { ttl })))
  await runtime.sleep(2_000)
}

/** Sends all keys at once, round after round. Returns how many writes succeeded. */
async function flood({ clients: [kv] }: Program, write: Write, rounds = 3): Promise<number> {
  let count = 0
  for (let round = 0; round < rounds; round++) {
    for (const outcome of await Promise.allSettled(KEYS.map((key) => write(kv, key, round)))) {
      if (outcome.status === 'fulfilled') count++
      else expect(outcome.reason.code).toMatch(/unavailable|overloaded|timeout|unknown_outcome/)
    }
  }
  return count
}

async function expectDeletesFreeSpace({ clients, runtime, cluster }: Program): Promise<void> {
  await runtime.sleep(3_000)
  await Promise.all(KEYS.map((key) => clients[1].delete(key)))
  await runtime.sleep(5_000)
  for (const { store } of cluster.nodes) expect(store.space().freeBytes).toBeGreaterThan(LOW_BYTES)
}

async function floodLowDisks(name: string, shape: object): Promise<void> {
  await runChecked(name, { ...SMALL, ...shape }, async (program) => {
    await fill(program)
    // The disks differ, so that a follower may have less room than its leader.
    for (const [i, node] of program.cluster.nodes.entries())
      limitStore(node, (0.9 - 0.1 * i) * LOW_BYTES)
    await program.runtime.sleep(1_500)
    const count = await flood(program, WRITES[name] as Write)
    expect(count).toBeGreaterThan(name === 'renewals' || name === 'touches' ? KEYS.length : 0)
    await expectDeletesFreeSpace(program)
  })
}

/** A follower may need a snapshot here, and gives up one that does not fit only after 15 s. */
async function floodLowLogs(name: string, seed = name): Promise<void> {
  await runChecked(seed, { ...SMALL, limits: SMALL_LOG_LIMITS }, async (program) => {
    const { clients, cluster, runtime } = program
    await fill(program)
    for (const [i, node] of cluster.nodes.entries())
      limitStoreAndLog(node, (0.9 - 0.1 * i) * LOW_BYTES)
    await runtime.sleep(1_500)
    expect(await flood(program, WRITES[name] as Write)).toBeGreaterThan(0)
    await runtime.sleep(3_000)
    await Promise.all(KEYS.map((key) => clients[1].delete(key)))
    const leastBytes = (): number =>
      Math.min(...cluster.nodes.flatMap(({ disk, store }) => [disk, store]).map(freeBytesOf))
    for (let i = 0; i < 30 && leastBytes() <= LOW_BYTES; i++) await runtime.sleep(1_000)
    expect(leastBytes()).toBeGreaterThan(LOW_BYTES)
  })
}

test('renewals that outrun the collector leave a low disk the room to delete', async () => {
  await runChecked('outrun', { ...SMALL, ...ONE_NODE }, async (program) => {
    const { clients, cluster, runtime } = program
    const [node] = cluster.nodes as [SimulatedNode]
    await fill(program)
    limitStore(node, 0.9 * LOW_BYTES)
    node.store.delayMs = 60
    const renewals: Promise<unknown>[] = []
    // The garbage spreads over all files.
    for (let round = 0; round < 80; round++) {
      for (const key of KEYS.filter((_, i) => i % 34 === (7 * round) % 34))
        renewals.push(errorOf(clients[0].put(key, newValue(), { ttl })))
      await runtime.sleep(100)
      expect(node.store.space().freeBytes).toBeGreaterThan(FULL_BYTES)
    }
    node.store.delayMs = 0
    await Promise.all(renewals)
    await expectDeletesFreeSpace(program)
  })
})

test.each([
  ['stays full', 0.5 * FULL_BYTES, /has filled the disk of its log: for 2000 ms/],
  ['exits', 0, /has filled the disk of its log, and has exited/]
])('the invariants detect a node that wastes space in its log and %s', async (_, free, message) => {
  const run = runChecked('waste', { ...SMALL, ...ONE_NODE }, async (program) => {
    const { clients, cluster, runtime } = program
    const [node] = cluster.nodes as [SimulatedNode]
    await clients[0].put('key', '')
    limitStoreAndLog(node, 0.9 * LOW_BYTES)
    await runtime.sleep(500)
    const { disk } = node
    const write = clients[0].delete('key').catch(() => {})
    // The waste comes after the node has accepted the write.
    const { log } = (node.server as NodeServer).nodeReplicas
    const append = log.append.bind(log)
    log.append = (...args) => {
      disk.replace('waste', new Uint8Array(disk.space().freeBytes - free))
      log.append = append
      append(...args)
    }
    await Promise.all([write, runtime.sleep(3_000)])
  })
  await expect(run).rejects.toThrow(message)
})

for (const name of Object.keys(WRITES)) {
  longTest(`${name} leave three low disks the room to delete`, () => floodLowDisks(name, {}))
  longTest(`${name} do not fill the disks of three logs`, () => floodLowLogs(name))
}

for (const seed of ['locks1', 'locks8'])
  longTest(`locks stall no flush with the seed ${seed}`, () => floodLowLogs('locks', seed))

// With these seeds, the smallest follower drops an append early, and then needs a snapshot.
test.each(['locks3', 'locks21'])('a follower that lags does not count as having room: %s', (seed) =>
  floodLowLogs('locks', seed)
)

const LONG_KEYS = KEYS.map((key) => key.padEnd(1_000, '.'))
const ONE_SMALL_LOG = { ...SMALL, ...ONE_NODE, limits: SMALL_LOG_LIMITS }

test('a low disk flushes the renewal of locks with long names', async () => {
  await runChecked('renewed', ONE_SMALL_LOG, async (program) => {
    const { clients, cluster, runtime } = program
    await fill(program)
    // The name selects the partition, and one command renews all locks of a partition.
    await Promise.all(LONG_KEYS.map((key) => clients[0].lock(key.repeat(2), { ttl: 30_000 })))
    await runtime.sleep(2_000)
    limitStore(cluster.nodes[0] as SimulatedNode, 1.4 * FULL_BYTES)
    await runtime.sleep(8_000)
    await expectDeletesFreeSpace(program)
  })
})

test('locks that are released at once do not fill a low disk', async () => {
  await runChecked('released', ONE_SMALL_LOG, async (program) => {
    const { clients, cluster, runtime } = program
    await fill(program)
    const locks = await Promise.all(LONG_KEYS.map((key) => clients[0].lock(key, { ttl })))
    await runtime.sleep(2_000)
    limitStoreAndLog(cluster.nodes[0] as SimulatedNode, 0.6 * LOW_BYTES)
    await runtime.sleep(2_000)
    await Promise.all(locks.map((lock) => lock.release()))
    await expectDeletesFreeSpace(program)
  })
})

test('locks that expire at once do not fill a low disk', () => {
  const cluster = startCluster('expired', 1, 0, { ...SMALL, replicas: 1, limits: SMALL_LOG_LIMITS })
  const [node] = cluster.nodes as [SimulatedNode]
  const { nodeReplicas, services } = node.server as NodeServer
  const isAnyHeld = (): boolean =>
    [...nodeReplicas.replicas()].some(({ state }) => state.locks.counts.holders > 0)
  const mode = { isInternal: false, shared: false, wait: false, owner: '', ttlMs: 5_000 }
  for (const key of LONG_KEYS) {
    const operation = { type: 'acquire', key: utf8(key), ...mode } as const
    cluster.clients[0]?.call({ kind: 'mutate-lock', operation }, 2_000, () => {})
  }
  cluster.run(2_000)
  expect(isAnyHeld()).toBe(true)
  // The first limit makes the node truncate its log.
  limitStoreAndLog(node, 0.5 * LOW_BYTES)
  cluster.run(2_000)
  limitStoreAndLog(node, 0.55 * LOW_BYTES)
  cluster.run(6_000)
  expect(isAnyHeld()).toBe(false)
  expect(services.flusher.unflushedBytes).toBe(0)
})

test.each([{}, { ttl }])('a low disk flushes the deletes of long keys with %o', async (options) => {
  await runChecked('long keys', ONE_SMALL_LOG, async (program) => {
    const { clients, cluster, runtime } = program
    await fill(program)
    await Promise.all(LONG_KEYS.map((key) => clients[0].put(key, '', options)))
    await runtime.sleep(2_000)
    limitStoreAndLog(cluster.nodes[0] as SimulatedNode, 0.9 * LOW_BYTES)
    await runtime.sleep(500)
    await Promise.all(LONG_KEYS.map((key) => clients[0].delete(key)))
    await expectDeletesFreeSpace(program)
  })
})

longTest('puts leave a follower the room to delete while the third node is down', async () => {
  await runChecked('node down', SMALL, async (program) => {
    await fill(program)
    const [down, small] = followersOf(program)
    down?.kill()
    limitStore(small as SimulatedNode, 0.9 * LOW_BYTES)
    await program.runtime.sleep(1_500)
    const add = async (): Promise<void> => {
      for (const key of KEYS) {
        await program.clients[0].put(`${key}/new`, newValue())
        await program.runtime.sleep(20)
      }
    }
    await expect(add()).rejects.toThrow(/almost full/)
    await expectDeletesFreeSpace(program)
  })
})

longTest('deletes that the history copies do not fill a low disk', async () => {
  await runChecked('history', { ...SMALL, ...ONE_NODE, history: FULL_HISTORY }, async (program) => {
    await fill(program)
    const [node] = program.cluster.nodes as [SimulatedNode]
    limitStore(node, 0.9 * LOW_BYTES)
    await program.runtime.sleep(500)
    let leastBytes = Number.POSITIVE_INFINITY
    const remove: Write = async (kv, key) => {
      await kv.delete(key)
      leastBytes = Math.min(leastBytes, node.store.space().freeBytes)
    }
    await flood(program, remove, 4)
    await program.runtime.sleep(3_000)
    expect(await program.clients[0].count()).toBe(0)
    expect(leastBytes).toBeGreaterThan(FULL_BYTES)
  })
})

test('a node whose garbage has made it full gets out by itself', async () => {
  await runChecked('wedged', { ...SMALL, ...ONE_NODE }, async (program) => {
    const { clients, cluster, runtime } = program
    const [node] = cluster.nodes as [SimulatedNode]
    await fill(program)
    await Promise.all(KEYS.map((key, i) => i % 4 === 0 && clients[0].put(key, newValue(), { ttl })))
    while (node.server?.services.flusher.unflushedBytes !== 0) await runtime.sleep(1)
    node.kill(false)
    limitStore(node, 0.6 * FULL_BYTES)
    node.boot()
    expect(node.server?.diskMonitor.level).toBe('full')
    await expectDeletesFreeSpace(program)
  })
})

test.each([
  ['a touch', (kv, key) => kv.touch(key, ttl)],
  ['a touch that ends the expiry', (kv, key) => kv.touch(key, null)]
] as [string, Write][])('%s does not write its value again', async (_, write) => {
  await runChecked('touch', { ...ONE_NODE, logs: 1 }, async (program) => {
    const { clients, cluster, runtime } = program
    const [node] = cluster.nodes as [SimulatedNode]
    const values = [600, 5_000, 50_000, 600_000].map((length) =>
      newValue().padEnd(length, '.').slice(0, length)
    )
    for (const [i, value] of values.entries()) await clients[0].put(`${i}`, value, { ttl })
    await runtime.sleep(2_000)
    const before = fileBytesOf(node)
    for (const i of values.keys()) await write(clients[0], `${i}`, 0)
    await runtime.sleep(2_000)
    expect(fileBytesOf(node)).toBe(before)
    node.kill()
    node.boot()
    for (const [i, value] of values.entries()) expect(await clients[0].get(`${i}`)).toBe(value)
  })
})

test("Redis's EXPIRE does not write its value again, and DEL works without room for it", () => {
  const cluster = startCluster('expire', 1, 0, { ...SMALL, replicas: 1 })
  const [node] = cluster.nodes as [SimulatedNode]
  const redis = new Connection(cluster)
  redis.pipeline([
    ['SET', 'a', newValue()],
    ['SET', 'b', newValue().repeat(5)]
  ])
  cluster.run(2_000)
  const before = fileBytesOf(node)
  expect(redis.pipeline(['EXPIRE a 100', 'EXPIRE b 100'])).toEqual([1, 1])
  cluster.run(2_000)
  expect(fileBytesOf(node)).toBe(before)
  limitStore(node, 1.2 * FULL_BYTES)
  cluster.run(500)
  expect(JSON.stringify(redis.pipeline(['EXPIRE a 200']))).toMatch(/almost full/)
  expect(redis.pipeline(['DEL a b'])).toEqual([2])
})

test('a burst does not fill a disk that has become low since the last tick', async () => {
  const options = { ...SMALL, ...ONE_NODE, limits: SMALL_LOG_LIMITS }
  await runChecked('sudden', options, async (program) => {
    const [node] = program.cluster.nodes as [SimulatedNode]
    await fill(program)
    // Just after a tick, which has seen the first limit.
    limitStoreAndLog(node, 100 * LOW_BYTES)
    while (node.server?.diskMonitor.usableBytes === Infinity) await program.runtime.sleep(1)
    limitStoreAndLog(node, 0.6 * LOW_BYTES)
    expect(await flood(program, (kv, key) => kv.put(`${key}/new`, newValue()), 1)).toBeLessThan(10)
    await program.runtime.sleep(1_000)
    expect(node.fault).toBeUndefined()
    expect(freeBytesOf(node.disk)).toBeGreaterThan(FULL_BYTES)
  })
})

test('a needed follower takes no append that would fill its disk', async () => {
  await runChecked('oversized', { ...SMALL, limits: SMALL_LOG_LIMITS }, async (program) => {
    const { clients, runtime } = program
    await clients[0].put('first', 'value')
    const [down, small] = followersOf(program)
    down?.kill()
    await runtime.sleep(3_000)
    const restore = limitStoreAndLog(small as SimulatedNode, 1.1 * LOW_BYTES)
    await runtime.sleep(1_000)
    const put = clients[0].put('large', 'v'.repeat(LOW_BYTES), { timeout: 30_000 })
    await runtime.sleep(4_000)
    expect(freeBytesOf((small as SimulatedNode).disk)).toBeGreaterThan(FULL_BYTES)
    restore()
    await put
  })
})

test('a leader with room does not outrun two low followers', async () => {
  await runChecked('outrun', { ...SMALL, history: FULL_HISTORY }, async (program) => {
    const { runtime } = program
    await fill(program)
    const small = followersOf(program)
    for (const node of small) limitStore(node, 0.7 * LOW_BYTES)
    await runtime.sleep(1_500)
    // The entries are short, but the history gets two copies of each value.
    const touches = KEYS.slice(0, 15).map((key) => program.clients[0].touch(key, ttl))
    await Promise.any(touches)
    await Promise.allSettled(touches)
    await runtime.sleep(3_000)
    for (const { store } of small) expect(freeBytesOf(store)).toBeGreaterThan(FULL_BYTES)
    // A flush that does not fit would also leave the space free.
    for (const { server } of small)
      expect(server?.services.flusher.unflushedBytes).toBeLessThan(VALUE_BYTES)
  })
})

test('a full follower takes deletes while the other has discarded its state', async () => {
  await runChecked('discarded', { ...SMALL, limits: SMALL_LOG_LIMITS }, async (program) => {
    const { clients, runtime } = program
    await clients[0].put('first', newValue())
    await runtime.sleep(2_000)
    const [full, behind] = followersOf(program) as [SimulatedNode, SimulatedNode]
    behind.kill()
    await fill(program)
    limitStore(behind, 1.5 * LOW_BYTES)
    behind.boot()
    while (behind.server?.nodeReplicas.discardedLogs.length === 0) await runtime.sleep(100)
    limitStore(full, 0.9 * FULL_BYTES)
    await runtime.sleep(2_000)
    await expect(clients[0].put('second', newValue())).rejects.toThrow(/almost full/)
    await Promise.all(KEYS.map((key) => clients[1].delete(key)))
    await runtime.sleep(30_000)
    expect(behind.server?.nodeReplicas.discardedLogs).toEqual([])
    await clients[0].put('second', newValue())
  })
})

test('a discarded state holds up no other log', async () => {
  await runChecked('other log', { limits: SMALL_LOG_LIMITS, logs: 4 }, async (program) => {
    const { clients, runtime } = program
    const putInto = (partition: number, key: string): Promise<unknown> =>
      clients[0].put(keyIn(partition, key), newValue())
    for (const partition of [0, 1, 2, 3]) await putInto(partition, 'first')
    await runtime.sleep(2_000)
    const [full, behind] = followersOf(program) as [SimulatedNode, SimulatedNode]
    behind.kill()
    await runtime.sleep(3_000)
    for (let i = 0; i < 150; i++) await putInto(0, `${i}/`)
    await runtime.sleep(2_000)
    limitStore(behind, 1.5 * LOW_BYTES)
    behind.boot()
    await runtime.sleep(25_000)
    limitStoreAndLog(full, 0.9 * FULL_BYTES)
    await runtime.sleep(5_000)
    expect(behind.server?.nodeReplicas.discardedLogs).toEqual([1])
    const freeBytes = freeBytesOf(full.disk)
    for (const partition of [1, 2, 3]) await putInto(partition, 'second')
    expect(freeBytes - freeBytesOf(full.disk)).toBeLessThan(VALUE_BYTES)
  })
})

test('snapshots of several logs do not fill a disk together', async () => {
  await runChecked('together', { limits: SMALL_LOG_LIMITS, logs: 4 }, async (program) => {
    const { runtime } = program
    const [behind] = followersOf(program) as [SimulatedNode]
    behind.kill()
    await runtime.sleep(3_000)
    for (let round = 0; round < 3; round++) await fill(program)
    limitStoreAndLog(behind, 1.1 * LOW_BYTES)
    behind.store.delayMs = 100
    behind.boot()
    await runtime.sleep(10_000)
    expect(behind.server?.services.incoming.counts.received).toBeGreaterThan(0)
    expect(freeBytesOf(behind.store)).toBeGreaterThan(1.25 * FULL_BYTES)
  })
})

test('a follower that drops a repeated append still has room', async () => {
  await runChecked('repeated', SMALL, async (program) => {
    const { clients, runtime } = program
    const value = newValue().repeat(5)
    await clients[0].put('key', value, { ttl })
    const [down, small] = followersOf(program) as [SimulatedNode, SimulatedNode]
    down.kill()
    await runtime.sleep(3_000)
    limitStore(small, 2.3 * FULL_BYTES)
    await runtime.sleep(2_000)
    const log = (small.server as NodeServer).nodeReplicas.getLog(1) as LogReplica
    const receive = log.receive.bind(log)
    log.receive = (from, message) => {
      receive(from, message)
      if (message.type !== 'append' || message.entries.length === 0) return
      log.receive = receive
      receive(from, message)
    }
    await clients[0].put('key', value, { ttl })
    await runtime.sleep(5_000)
    expect((await clients[0].lock('lock')).token).toBeGreaterThan(0)
  })
})

test('large renewals of locks leave a low disk time for deletes', async () => {
  await runChecked('renewals', { ...SMALL, limits: SMALL_LOG_LIMITS }, async (program) => {
    const { clients, cluster, runtime } = program
    await fill(program)
    await Promise.all(LONG_KEYS.map((key) => clients[0].lock(key)))
    await runtime.sleep(2_000)
    for (const node of cluster.nodes) limitStore(node, 1.8 * FULL_BYTES)
    // These deletes free nothing, so the disks stay as low as they are.
    const endsAt = cluster.sim.now + 10_000
    let count = 0
    for (; cluster.sim.now < endsAt; count++) {
      await clients[1].delete('missing')
      await runtime.sleep(50)
    }
    expect(count).toBeGreaterThan(80)
  })
})

test('a follower just above its floor takes large renewals of locks', async () => {
  await runChecked('behind renewals', SMALL, async (program) => {
    await fill(program)
    await Promise.all(LONG_KEYS.slice(0, 40).map((key) => program.clients[0].lock(key)))
    await program.runtime.sleep(2_000)
    limitStore(followersOf(program)[0] as SimulatedNode, 1.6 * FULL_BYTES)
    await program.runtime.sleep(4_000)
    await expectDeletesFreeSpace(program)
  })
})

test('deletes that two snapshots copy wait for them instead of filling the disk', async () => {
  await runChecked('copied twice', { ...SMALL, ...ONE_NODE }, async (program) => {
    const { clients, cluster, runtime } = program
    const [node] = cluster.nodes as [SimulatedNode]
    await fill(program)
    const snapshots = [await clients[1].snapshot(), await clients[1].snapshot()]
    limitStore(node, 0.9 * LOW_BYTES)
    await runtime.sleep(500)
    const deleteAll = async (): Promise<void> => {
      for (const key of KEYS) await clients[0].delete(key)
    }
    await expect(deleteAll()).rejects.toThrow(/copies that a backup or snapshot keeps/)
    for (const snapshot of snapshots) await snapshot.close()
    await expectDeletesFreeSpace(program)
  })
})

test('a disk with room for small writes refuses a large one', async () => {
  await runChecked(
    'large',
    { ...SMALL, ...ONE_NODE },
    async ({ clients: [kv], cluster, runtime }) => {
      limitStore(cluster.nodes[0] as SimulatedNode, 1.3 * LOW_BYTES)
      await runtime.sleep(500)
      await kv.put('small', newValue())
      await expect(kv.put('large', 'v'.repeat(LOW_BYTES))).rejects.toThrow(/no room for a write/)
    }
  )
})

test('snapshots of other keys hold up no delete', async () => {
  await runChecked('other keys', { ...SMALL, ...ONE_NODE }, async (program) => {
    await fill(program)
    for (const prefix of ['order/', 'user/']) await program.clients[0].snapshot({ prefix })
    limitStore(program.cluster.nodes[0] as SimulatedNode, 1.6 * FULL_BYTES)
    await expectDeletesFreeSpace(program)
  })
})

test('writes leave the room that the store needs for a compaction', async () => {
  await runChecked('margin', { ...SMALL, ...ONE_NODE }, async (program) => {
    const [node] = program.cluster.nodes as [SimulatedNode]
    const compactionBytes = 1.75 * FULL_BYTES
    node.store.compactionBytes = compactionBytes
    await fill(program)
    limitStore(node, 0.9 * LOW_BYTES)
    expect(await flood(program, WRITES['cleanups that add keys'] as Write, 1)).toBeGreaterThan(0)
    await program.runtime.sleep(2_000)
    expect(node.store.space().freeBytes).toBeGreaterThan(FULL_BYTES + compactionBytes)
    await expectDeletesFreeSpace(program)
  })
})

test('a disk that was full for a moment takes deletes again', async () => {
  await runChecked('dip', { ...SMALL, ...ONE_NODE }, async (program) => {
    const { clients, cluster, runtime } = program
    const [node] = cluster.nodes as [SimulatedNode]
    await fill(program)
    for (const share of [0.9, 1.2]) {
      limitStore(node, share * FULL_BYTES)
      await runtime.sleep(1_000)
      expect(node.server?.diskMonitor.level).toBe('full')
    }
    await runtime.sleep(5_000)
    await clients[0].delete('session/0')
    expect(await clients[0].count()).toBe(KEYS.length - 1)
  })
})

test('a follower whose sync hangs accepts no more entries than its disk has room for', async () => {
  await runChecked('unwritten', { limits: SMALL_LOG_LIMITS, logs: 4 }, async (program) => {
    const { clients, runtime } = program
    await clients[0].put('first', 'value')
    const [small] = followersOf(program) as [SimulatedNode]
    limitStoreAndLog(small, 0.9 * LOW_BYTES)
    await runtime.sleep(3_000)
    small.disk.hangSyncs()
    for (const key of KEYS) {
      await clients[0].put(key, newValue())
      await runtime.sleep(100)
    }
    small.disk.resumeSyncs()
    await runtime.sleep(50)
    expect(small.fault).toBeUndefined()
    expect(freeBytesOf(small.disk)).toBeGreaterThan(FULL_BYTES)
  })
})
