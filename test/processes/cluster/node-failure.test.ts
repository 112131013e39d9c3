import { join } from 'node:path'
import { connect, type Fence, type KeyMesh, type Lock, partitionOf } from 'keymesh'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { scaled } from '../../scale.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'

// Transactions across logs, a fenced lock, a watch and a backup keep their guarantees together when
// a node is killed. The tests are the steps of one scenario. Each transaction increments one
// counter in every log, so the counters must always be equal.

const PARTITIONS = 8
const LOGS = 3
const WRITERS = 3
const COMMITS_PER_PHASE = scaled(15, 200)
const TIMEOUT_MS = 60_000

const sandbox = new NodeSandbox()
const environment = { KEYMESH_TIMEOUT: `${TIMEOUT_MS}ms` }
const cluster = sandbox.cluster({ partitions: PARTITIONS, logs: LOGS, environment })
const backupFile = join(sandbox.directory, 'backup')

let kv: KeyMesh
let counters: string[]
let releasedLock: Lock
let lock: Lock
let victim: number
let commits = 0
/** The backup must contain between `min` and `max` commits. */
const saved = { min: 0, max: 0 }
/** The changes that the watch has delivered, and the cursor after them. */
const watched: { readonly key: string; readonly value: unknown }[] = []
let cursor: string

beforeAll(async () => {
  await cluster.start()
  kv = await connect({ seeds: cluster.seeds, timeout: TIMEOUT_MS })
  const { partitions } = await cluster.status(0)
  const keys = Array.from({ length: 100 }, (_, i) => `counter:${i}`)
  const byLog = new Map(keys.map((key) => [partitions[partitionOf(key, PARTITIONS)]?.log, key]))
  counters = [...byLog.values()]
  expect(counters).toHaveLength(LOGS)
  releasedLock = await kv.lock('writer')
  await releasedLock.release()
  lock = await kv.lock('writer', { ttl: 2 * TIMEOUT_MS })
  const watch = kv.watch({ prefix: 'counter:' })
  cursor = (await watch.next()).value.cursor
  await watch.return?.()
})
afterAll(async () => {
  await kv?.close()
  await sandbox[Symbol.asyncDispose]()
})

test('commits across logs apply entirely and once while a leader is killed', async () => {
  let isWriting = true
  const write = async (): Promise<void> => {
    while (isWriting) {
      expect(await incrementAll(lock)).toBe(true)
      commits++
      await readCount()
    }
  }
  const faults = killAndBackUp().finally(() => {
    isWriting = false
  })
  await Promise.all([faults, ...Array.from({ length: WRITERS }, write)])
  expect(await readCount()).toBe(commits)
})

test('the new leader of a lock accepts only the fence of its holder', async () => {
  await expect(kv.lock('writer', { wait: 0 })).rejects.toMatchObject({ code: 'locked' })
  expect(await incrementAll(releasedLock)).toBe(false)
  expect(await incrementAll(lock)).toBe(true)
  expect(await readCount()).toBe(++commits)
})

test('a watch resumes from before the kill without a gap or a duplicate', async () => {
  await watchUntil(commits)
  for (const counter of counters) {
    const values = watched.filter(({ key }) => key === counter).map(({ value }) => value)
    expect(values).toEqual(Array.from({ length: commits }, (_, i) => i + 1))
  }
})

test('a restore returns to one moment, and fences off the holder of the lock', async () => {
  await cluster.run('restore', backupFile)
  expect(await incrementAll(lock)).toBe(false)
  const count = await readCount()
  expect(count).toBeGreaterThanOrEqual(saved.min)
  expect(count).toBeLessThanOrEqual(saved.max)
})

test('the killed node catches up, so that another one may fail', async () => {
  const count = await readCount()
  await cluster.restart(victim)
  await cluster.kill((victim + 1) % cluster.nodes.length)
  await using next = await kv.lock('writer', { ttl: TIMEOUT_MS })
  expect(next.token).toBeGreaterThan(lock.token)
  expect(await incrementAll(next)).toBe(true)
  expect(await readCount()).toBe(count + 1)
})

/** Kills the leader of the lock, which also leads one counter. */
async function killAndBackUp(): Promise<void> {
  await watchUntil(COMMITS_PER_PHASE)
  const findVictim = async (): Promise<number> => {
    const { partitions } = await cluster.status(0)
    victim = cluster.ids.indexOf(partitions[partitionOf('writer', PARTITIONS)]?.leader ?? '')
    return victim
  }
  await expect.poll(findVictim).not.toBe(-1)
  await cluster.kill(victim)
  saved.min = commits
  await cluster.run('backup', backupFile)
  // Each writer may have committed without having its reply yet.
  saved.max = commits + WRITERS
  await expect.poll(() => commits).toBeGreaterThan(saved.max + COMMITS_PER_PHASE)
}

/** Returns whether the transaction committed. */
async function incrementAll({ key, token }: Fence): Promise<boolean> {
  const ops = counters.map((increment) => ({ increment }))
  return (await kv.txn({ if: [{ lock: key, token }], ops })).committed
}

/** Reads all counters as of one moment, and checks that they are equal. */
async function readCount(): Promise<number> {
  const [count = 0, ...others] = await kv.getMany<number>(counters)
  expect(others).toEqual(others.map(() => count))
  return count
}

/** Opens a watch at `cursor`, and closes it when every counter has reached `count`. */
async function watchUntil(count: number): Promise<void> {
  const behind = new Set(counters)
  for await (const change of kv.watch<number>({ prefix: 'counter:', from: cursor })) {
    cursor = change.cursor
    if (change.type !== 'put') continue
    watched.push(change)
    if (change.value >= count) behind.delete(change.key)
    if (behind.size === 0) return
  }
}
