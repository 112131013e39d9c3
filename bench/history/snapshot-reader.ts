import { readFileSync } from 'node:fs'
import process from 'node:process'
import { bytes, connect } from 'keymesh'

// Scans a snapshot of the cluster whose seeds are the arguments, and prints a SnapshotScan. It
// loads nothing but the client, because the memory of the whole process counts.

export interface SnapshotScan {
  readonly keys: number
  readonly seconds: number
  readonly peakMiB: number
}

const kv = await connect({ seeds: process.argv.slice(2), codec: bytes, timeout: 60_000 })
const began = performance.now()
const snapshot = await kv.snapshot()
let keys = 0
for await (const _ of snapshot.scan()) keys++
const seconds = (performance.now() - began) / 1_000
await snapshot.close()
await kv.close()
// Unlike `maxRSS`, this peak does not include that of the parent process.
const peakKiB = /^VmHWM:\s*(\d+)/m.exec(readFileSync('/proc/self/status', 'utf8'))?.[1]
const scan: SnapshotScan = { keys, seconds, peakMiB: Number(peakKiB) / 1_024 }
console.log(JSON.stringify(scan))
