import { setTimeout as wait } from 'node:timers/promises'
import { type KeyMesh, KeyMeshError } from 'keymesh'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { loadHash } from '../../src/base/protocol/partitioning.ts'
import { readNumberFlags } from '../rig/flags.ts'
import { openClient, startRestartable } from '../rig/keymesh.ts'

await loadHash()

// `npm run bench -- watch --changes 1000000`: increments counters while a node is killed and
// restarted every five seconds. A watch must deliver every value of every counter exactly once and
// in order. Violations are counted.

const KEYS = Array.from({ length: 64 }, (_, i) => `watched:${i}`)
const KILL_EVERY_MS = 5_000
const IN_FLIGHT = 128
const CATCH_UP_MS_MAX = 60_000
const POLL_MS = 100

const flags = readNumberFlags('watch', {
  changes: { default: 1_000_000, about: 'changes to watch' }
})
const wanted = flags.changes

async function run(sandbox: Sandbox): Promise<number> {
  const cluster = await startRestartable(sandbox, 'watch', { nodes: 3, partitions: 8 })
  const kv = await openClient(cluster.seeds)
  const began = performance.now()
  let isOver = false
  const seen = new WatchChecker()
  const watching = seen.watch(kv)
  await seen.begun.promise
  const loops = Array.from({ length: IN_FLIGHT }, (_, i) => count(kv, i, () => isOver))
  let kills = 0
  for (; seen.changes < wanted; kills++) {
    const due = wait(KILL_EVERY_MS)
    const node = kills % 3
    await cluster.kill(node)
    await cluster.restart(node)
    await due
  }
  isOver = true
  await Promise.all(loops)
  const seconds = Math.round((performance.now() - began) / 1_000)
  const missing = await seen.missing(kv)
  console.log(JSON.stringify({ changes: seen.changes, wrong: seen.wrong, missing, kills, seconds }))
  await kv.close()
  await watching
  await cluster.stop()
  return seen.wrong + missing === 0 ? 0 : 1
}

async function count(kv: KeyMesh<Uint8Array>, i: number, isOver: () => boolean): Promise<void> {
  while (!isOver()) {
    // Errors do not matter: applied or not, the values of a counter stay consecutive.
    await kv.increment(KEYS[i % KEYS.length] ?? '').catch(() => wait(POLL_MS))
  }
}

/** Checks the events of a watch on all counters. */
class WatchChecker {
  readonly begun = Promise.withResolvers<void>()
  changes = 0
  /** Events whose value was not the next one of their counter. */
  wrong = 0
  readonly #last = new Map<string, number>()

  async watch(kv: KeyMesh<Uint8Array>): Promise<void> {
    try {
      for await (const change of kv.watch({ prefix: 'watched:' })) {
        this.begun.resolve()
        if (change.type !== 'put') continue
        const value = numberOf(change.value)
        this.changes++
        if (value !== this.#of(change.key) + 1) this.wrong++
        this.#last.set(change.key, value)
      }
    } catch (error) {
      if (!(error instanceof KeyMeshError && error.code === 'closed')) throw error
    }
  }

  /** Counts the committed changes that the watch does not deliver within a minute. */
  async missing(kv: KeyMesh<Uint8Array>): Promise<number> {
    const ends = await Promise.all(
      KEYS.map(async (key) => [key, numberOf(await kv.get(key))] as const)
    )
    const left = (): number => ends.reduce((sum, [key, end]) => sum + end - this.#of(key), 0)
    const until = performance.now() + CATCH_UP_MS_MAX
    while (left() > 0 && performance.now() < until) await wait(POLL_MS)
    return left()
  }

  #of(key: string): number {
    return this.#last.get(key) ?? 0
  }
}

function numberOf(value: Uint8Array = new Uint8Array()): number {
  return Number(new TextDecoder().decode(value))
}

await runInSandbox(run, flags.dir)
