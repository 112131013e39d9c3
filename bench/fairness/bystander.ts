import { once } from 'node:events'
import process from 'node:process'
import { loadHash } from '../../src/base/protocol/partitioning.ts'
import { clientCall, Loops } from '../faults/callers.ts'
import { fillKeys, openClient } from '../rig/keymesh.ts'
import { keyOfEach } from '../rig/keys.ts'
import { Latencies } from '../rig/latencies.ts'

// Another client, in a process of its own. It puts and gets a key of each partition, and answers
// each message of its parent with the latencies since the previous one.

export interface BystanderReport {
  readonly p99Ms: number
  readonly slowestMs: number
  readonly failed: number
}

const CALLERS = 2
const PAUSE_MS = 20

await loadHash()
const [partitions, ...seeds] = process.argv.slice(2)
const kv = await openClient(seeds)
const api = { keys: keyOfEach(Number(partitions)), value: new Uint8Array(100), timeoutMs: 10_000 }
await fillKeys(kv, api.keys, api.value)
process.once('disconnect', () => process.exit())
let report: BystanderReport = { p99Ms: 0, slowestMs: 0, failed: 0 }
for (;;) {
  const latencies = new Latencies()
  const loops = new Loops()
  let failed = 0
  for (let i = 0; i < CALLERS; i++) {
    loops.add({
      call: clientCall(kv, api),
      pauseMs: () => PAUSE_MS,
      record: ({ ms, ended }) => {
        latencies.record(ms)
        if (ended.code !== '') failed++
      }
    })
  }
  process.send?.(report)
  await once(process, 'message')
  await loops.stop()
  report = { p99Ms: latencies.at(0.99), slowestMs: latencies.at(1), failed }
}
