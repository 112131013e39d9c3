import process from 'node:process'
import type { KeyMesh } from 'keymesh'
import { loadHash, partitionOf } from '../../src/base/protocol/keys/partitioning.ts'
import { keysOf, randomIndexes } from '../load/job.ts'
import type { Pair } from '../load/pairs.ts'
import { CALLERS, COUNTED_LOADS, type CountedLoad } from './counted-loads.ts'
import type { WorkPerCall } from './work.ts'
import { WorkMeter } from './work-meter.ts'

// The program that `work.ts` runs. Its arguments are the URL of a build's `keymesh/testing`, and
// the loads. It prints their work per call as JSON.

const KEYS = keysOf(2_000)
const VALUE = 'v'.repeat(100)
/** After this time the keys are in the store, as most of a real node's are. */
const FLUSHED_MS = 60_000

type Call = (kv: KeyMesh, pair: Pair, caller: number) => Promise<unknown>

const swap: Call = (kv, [first, second]) =>
  kv.transaction(async (tx) => {
    const [a, b] = await tx.getMany([first, second])
    tx.put(first, b ?? VALUE)
    tx.put(second, a ?? VALUE)
  })

const CALLS: Record<CountedLoad, Call> = {
  get: (kv, [key]) => kv.get(key),
  put: (kv, [key]) => kv.put(key, VALUE),
  scan: async (kv, [start]) => {
    for await (const _ of kv.scan({ start, limit: 20 }));
  },
  lock: async (kv, _, caller) => (await kv.lock(`lock/${caller}`)).release(),
  'one-log': swap,
  'two-logs': swap
}

const [url = '', ...loads] = process.argv.slice(2)
const meter = new WorkMeter()
await meter.start()
const { simulate }: typeof import('../../src/testing/index.ts') = await import(url)
await loadHash()

const counts: WorkPerCall = {}
for (const load of loads as CountedLoad[]) {
  const { calls, partitions, logs } = COUNTED_LOADS[load]
  await simulate({ seed: 1, partitions, logs, clients: 1 }, async ({ clients: [kv], sleep }) => {
    for (let from = 0; from < KEYS.length; from += 100)
      await kv.batch(KEYS.slice(from, from + 100).map((key) => ({ put: key, value: VALUE })))
    await sleep(FLUSHED_MS)
    const callers = Array.from({ length: CALLERS }, (_, caller) => {
      const pairs = pairsOf(caller, partitions)
      return async (count: number) => {
        for (let call = 0; call < count; call++) await CALLS[load](kv, pairs(), caller)
      }
    })
    const each = calls / CALLERS
    await Promise.all(callers.map((run) => run(2 * each)))
    const work = await meter.measure(() => Promise.all(callers.map((run) => run(each))))
    counts[load] = { tokens: work.tokens / calls, bytes: work.bytes / calls }
  })
}
console.log(JSON.stringify(counts))

/** Callers share no keys, so that no count includes retries. */
function pairsOf(caller: number, partitions: number): () => Pair {
  const own = KEYS.filter((_, i) => i % CALLERS === caller)
  const at = own.map((key) => partitionOf(Buffer.from(key), partitions))
  const pairs = own.flatMap((a, i) => own.filter((_, j) => at[i] !== at[j]).map((b) => [a, b]))
  const draw = randomIndexes(pairs.length, caller + 1)
  return () => pairs[draw()] as [string, string]
}
