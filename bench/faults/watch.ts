import { setTimeout as wait } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { type KeyMesh, KeyMeshError } from 'keymesh'
import { perform, type Stage } from '../../cluster/stage.ts'
import { loadHash } from '../../src/protocol/partitioning.ts'
import { openClient } from '../rig/keymesh.ts'
import { Trio } from './trio.ts'

await loadHash()

// `npm run bench:watch -- --changes 1000000`: counters are incremented while every five seconds
// another node is killed, a leader of some of them, and comes back. A watch must be shown each
// value of each counter once, in order, up to the last; what it was not is counted.

const KEYS = Array.from({ length: 64 }, (_, i) => `watched:${i}`)
const KILL_EVERY_MS = 5_000
const IN_FLIGHT = 128
const CATCH_UP_MS_MAX = 60_000
const POLL_MS = 100

const { values } = parseArgs({ options: { changes: { type: 'string', default: '1000000' } } })
const wanted = Number(values.changes)

async function run(stage: Stage): Promise<number> {
  const trio = await Trio.form(stage, 'watch', { nodes: 3, partitions: 8 })
  const kv = await openClient(trio.seeds)
  const began = performance.now()
  let isOver = false
  const seen = new Seen()
  const watching = seen.watch(kv)
  await seen.begun.promise
  const loops = Array.from({ length: IN_FLIGHT }, (_, i) => count(kv, i, () => isOver))
  let kills = 0
  for (; seen.changes < wanted; kills++) {
    const due = wait(KILL_EVERY_MS)
    const node = kills % 3
    trio.nodes[node]?.kill('SIGKILL')
    await trio.nodes[node]?.ended()
    await trio.revive(node)
    await due
  }
  isOver = true
  await Promise.all(loops)
  const seconds = Math.round((performance.now() - began) / 1_000)
  const missing = await seen.missing(kv)
  console.log(JSON.stringify({ changes: seen.changes, wrong: seen.wrong, missing, kills, seconds }))
  await kv.close()
  await watching
  await trio.stop()
  return seen.wrong + missing === 0 ? 0 : 1
}

async function count(kv: KeyMesh<Uint8Array>, i: number, isOver: () => boolean): Promise<void> {
  while (!isOver()) {
    // Whatever became of it, a value that comes is the next one.
    await kv.increment(KEYS[i % KEYS.length] ?? '').catch(() => wait(POLL_MS))
  }
}

/** What a watch of all counters was shown. */
class Seen {
  readonly begun = Promise.withResolvers<void>()
  changes = 0
  /** Shown, and not the next value of its counter. */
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

  /** Changes up to the values of now that the watch is not shown within a minute. */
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

await perform(run)
