import { randomBytes } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { setTimeout as wait } from 'node:timers/promises'
import { UserError } from '../../cluster/arguments.ts'
import { usedBytes } from '../../cluster/disk-usage.ts'
import { cpuMicros } from '../rig/cpu.ts'
import { spread, whole } from '../rig/figures.ts'
import { fillKeys } from '../rig/keymesh.ts'
import { storedKey } from '../rig/stored-keys.ts'
import { type Client, PARTITIONS, type Row, type Testbed, timed, until } from './testbed.ts'

interface Experiment {
  /** The default number of keys, watches or clients. */
  readonly size: number
  readonly run: (testbed: Testbed, size: number) => AsyncIterable<Row>
}

export const EXPERIMENTS = {
  expiry: { size: 200_000, run: expiry },
  watches: { size: 2_000, run: watches },
  clients: { size: 500, run: clients },
  scan: { size: 2_000_000, run: scan },
  'large-values': { size: 100, run: largeValues },
  backup: { size: 300_000, run: backup },
  logs: { size: 100_000, run: logs },
  join: { size: 20_000, run: join },
  'large-join': { size: 1_000_000, run: join },
  space: { size: 10_000, run: space },
  restart: { size: 10_000_000, run: restart }
} as const satisfies Record<string, Experiment>

const VALUE = new Uint8Array(100)
const ROUNDS = 5
const LARGE_CALLS_IN_FLIGHT = 16
const MIB = 1024 * 1024

const times = <T>(length: number, create: (i: number) => T): T[] =>
  Array.from({ length }, (_, i) => create(i))

async function* expiry(testbed: Testbed, count: number): AsyncIterable<Row> {
  const expiresAt = Date.now() + 22_000 + count / 100
  await testbed.store({ count, expiresAt })
  const kv = await testbed.connect()
  yield await testbed.measure('nothing', () => wait(expiresAt - Date.now() - 500, ''))
  // Keys with the same expiry time are deleted in key order, so the last ones show the end.
  const watched = Math.min(count, 1_000)
  const changes = kv.watch({ prefix: 'stored/', start: storedKey(count - watched) })
  await changes.next()
  if (Date.now() > expiresAt) throw new UserError('the keys expired before the nodes were ready')
  yield await testbed.measure(`${whole(count)} keys expire at once`, async () => {
    await wait(expiresAt - Date.now())
    const duration = await timed(async () => {
      let left = watched
      for await (const { type } of changes) if (type === 'delete' && --left === 0) break
    })
    return `deleted in ${duration}`
  })
}

async function* space(testbed: Testbed, count: number): AsyncIterable<Row> {
  const largestMib = (): number => Math.max(...testbed.cluster.directories.map(usedBytes)) / MIB
  const kv = await testbed.connect()
  yield await testbed.measure('nothing', () => wait(10_000, ''))
  const emptyMib = largestMib()
  const value = randomBytes(100_000)
  const keys = times(count, (i) => `space/${i}`)
  for (let i = 0; i < count; i += LARGE_CALLS_IN_FLIGHT) {
    await fillKeys(kv, keys.slice(i, i + LARGE_CALLS_IN_FLIGHT), value)
  }
  const deleted = keys.filter((_, i) => i % 10 > 0)
  const liveMib = ((count - deleted.length) * value.length) / MIB
  const fullMib = largestMib() - emptyMib
  yield await testbed.measure('the deletes themselves', async () => {
    const duration = await timed(async () => {
      for (let i = 0; i < deleted.length; i += LARGE_CALLS_IN_FLIGHT) {
        await Promise.all(deleted.slice(i, i + LARGE_CALLS_IN_FLIGHT).map((key) => kv.delete(key)))
      }
    })
    return `done in ${duration}`
  })
  yield await testbed.measure(
    `${whole(deleted.length)} of ${whole(count)} values of 100 kB are deleted`,
    async () => {
      const isReturned = async (): Promise<boolean> => largestMib() - emptyMib <= 1.5 * liveMib + 90
      const duration = await timed(() => until('the space has returned', isReturned))
      const leftMib = largestMib() - emptyMib
      return `from ${whole(fullMib)} to ${whole(leftMib)} MiB per node in ${duration}`
    }
  )
}

async function* watches(testbed: Testbed, count: number): AsyncIterable<Row> {
  const { pids } = testbed.cluster
  const kv = await testbed.connect()
  const writer = await testbed.connect()
  const start = async (prefixOf: (i: number) => string) => {
    const all = times(count, (i) => kv.watch({ prefix: prefixOf(i) }))
    await Promise.all(all.map((watch) => watch.next()))
    return all
  }
  const cpuOfPuts = async (): Promise<number> => {
    const cpu = (): number => pids.reduce((sum, pid) => sum + (cpuMicros(pid) ?? 0), 0)
    const before = cpu()
    await fillKeys(
      writer,
      times(3 * count, (i) => `watch/${i}-other`),
      VALUE
    )
    return cpu() - before
  }
  for (let round = 0; round < ROUNDS; round++) await cpuOfPuts()
  const ratios: number[] = []
  for (let round = 0; round < ROUNDS; round++) {
    const without = await cpuOfPuts()
    const all = await start((i) => `watch/${i}/`)
    await until('all polls wait', async () => {
      const waiting = await testbed.metric('keymesh_watch_waiting')
      return waiting.reduce((a, b) => a + b) >= count
    })
    ratios.push((await cpuOfPuts()) / without)
    await Promise.all(all.map((watch) => watch.return?.()))
    await wait(300)
  }
  const result = `${spread(ratios).median.toFixed(2)} × the CPU per put`
  yield { event: `puts beside ${whole(count)} watches of other prefixes`, result }
  let all: Awaited<ReturnType<typeof start>> = []
  yield await testbed.measure(`${whole(count)} watches start at once`, async () => {
    const duration = await timed(async () => {
      all = await start(() => 'shared/')
    })
    return await wait(1_000, `all started in ${duration}`)
  })
  yield await testbed.measure(`one put concerns ${whole(count)} watches`, async () => {
    const received = all.map(async (watch) => {
      for await (const { type } of watch) if (type === 'put') break
    })
    const duration = await timed(() => Promise.all([writer.put('shared/key', VALUE), ...received]))
    return await wait(1_000, `all notified in ${duration}`)
  })
}

async function* clients(testbed: Testbed, count: number): AsyncIterable<Row> {
  let all: Client[] = []
  yield await testbed.measure(
    `${whole(count)} clients of one process connect and put`,
    async () => {
      const connecting = await timed(async () => {
        all = await Promise.all(times(count, () => testbed.connect()))
      })
      const putting = await timed(() =>
        Promise.all(all.map((kv, i) => kv.put(`client/${i}`, VALUE)))
      )
      return `all connected in ${connecting}, all puts done in ${putting}`
    }
  )
}

async function* scan(testbed: Testbed, count: number): AsyncIterable<Row> {
  await testbed.store({ count })
  const { pids } = testbed.cluster
  const kv = await testbed.connect()
  const before = pids.map(allocatedMiB)
  for (const keysOnly of [false, true]) {
    const event = `${keysOnly ? 'a count' : 'a scan'} of ${whole(count)} keys`
    yield await testbed.measure(event, async () => {
      let found = 0
      const duration = await timed(async () => {
        const prefix = 'stored/'
        for await (const _ of keysOnly ? kv.scan({ prefix, keysOnly }) : kv.scan({ prefix }))
          found++
      })
      if (found !== count) throw new UserError(`the scan found ${found} of ${count} keys`)
      const grown = Math.max(...pids.map((pid, i) => allocatedMiB(pid) - (before[i] ?? 0)))
      return `${duration}, ${whole(grown)} MiB more in a node`
    })
  }
}

/** Resident memory without mapped files, which are part of the system's page cache. */
function allocatedMiB(pid: number): number {
  return Number(/^RssAnon:\s*(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1]) / 1024
}

async function* largeValues(testbed: Testbed, count: number): AsyncIterable<Row> {
  const kv = await testbed.connect()
  const value = randomBytes(MIB)
  yield await testbed.measure('nothing', () => wait(3_000, ''))
  const event = `${LARGE_CALLS_IN_FLIGHT} callers put ${whole(count)} values of 1 MiB`
  yield await testbed.measure(event, async () => {
    const keys = times(count, (i) => `large/${i}`).values()
    const caller = async (): Promise<void> => {
      for (const key of keys) await kv.put(key, value, { timeout: 60_000 })
    }
    return `done in ${await timed(() => Promise.all(times(LARGE_CALLS_IN_FLIGHT, caller)))}`
  })
}

async function* backup(testbed: Testbed, count: number): AsyncIterable<Row> {
  await testbed.store({ count })
  yield await testbed.measure(`a backup of ${whole(count)} keys`, async () => {
    const file = `${testbed.cluster.directories[0]}.backup`
    return `done in ${await timed(() => testbed.cluster.run('backup', file))}`
  })
}

async function* logs(testbed: Testbed, count: number): AsyncIterable<Row> {
  await testbed.store({ count })
  for (const logs of [3, PARTITIONS, 1]) {
    yield await testbed.measure(`\`logs\` becomes ${logs}, with ${whole(count)} keys`, async () => {
      return `done in ${await timed(() => testbed.cluster.setLogs(logs))}`
    })
  }
}

async function* join(testbed: Testbed, count: number): AsyncIterable<Row> {
  await testbed.store({ count })
  const { cluster } = testbed
  const hasItsShare = async (id: string): Promise<boolean> => {
    const { partitions, moves } = await cluster.status(0)
    const own = partitions.filter(({ replicas }) => replicas.some(({ node }) => node === id))
    return own.length >= PARTITIONS / 2 && moves.running + moves.waiting === 0
  }
  yield await testbed.measure(`a fourth node joins, with ${whole(count)} keys`, async () => {
    const id = await cluster.add()
    const duration = await timed(() => until('the node has its share', () => hasItsShare(id)))
    // Leaders move to the new node a little later.
    return await wait(3_000, `it has its share in ${duration}`)
  })
}

async function* restart(testbed: Testbed, count: number): AsyncIterable<Row> {
  await testbed.store({ count })
  const { cluster } = testbed
  const seconds: number[] = []
  for (let round = 0; round < ROUNDS; round++) {
    await cluster.stop()
    const began = performance.now()
    await cluster.restartExited()
    const kv = await testbed.connect()
    const keys = times(200, () => storedKey(Math.floor(Math.random() * count)))
    const values = await Promise.all(keys.map((key) => kv.get(key)))
    if (values.includes(undefined)) throw new UserError('a key is missing after the restart')
    seconds.push((performance.now() - began) / 1_000)
    await kv.close()
  }
  const [median, min, max] = Object.values(spread(seconds)).map((value) => value.toFixed(1))
  const result = `200 random keys read after ${median} s (${min}-${max})`
  yield { event: `all nodes start, with ${whole(count)} keys`, result }
}
