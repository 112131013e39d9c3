import fs from 'node:fs'
import process from 'node:process'
import { readQuota, usedBytes } from './quotas.ts'

// Runs the `keymesh` command SMALL_DISK_PROGRAM. While its data directory has a quota, the node
// sees a disk of that size. Mounting a real one would need privileges.

const MEASURE_MS = 50

const data = process.argv[process.argv.indexOf('--data') + 1] ?? ''
const statfs = fs.statfsSync
let last = { at: Number.NEGATIVE_INFINITY, stats: {} }

function measure(directory: string): object {
  const [real, quota] = [statfs(directory), readQuota(data)]
  if (quota === undefined) return real
  const freeBytes = quota.totalBytes - quota.otherBytes - usedBytes(data)
  // cluster.ts looks for this line.
  if (freeBytes < 0) console.error('the disk has overflowed')
  const blocksOf = (bytes: number): number => Math.max(0, Math.floor(bytes / real.bsize))
  return { ...real, blocks: blocksOf(quota.totalBytes), bavail: blocksOf(freeBytes) }
}

Object.assign(fs, {
  statfsSync: (directory: string) => {
    const at = performance.now()
    if (at - last.at >= MEASURE_MS) last = { at, stats: measure(directory) }
    return last.stats
  }
})
await import(process.env.SMALL_DISK_PROGRAM ?? '')
