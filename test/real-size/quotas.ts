import fs from 'node:fs'
import { join } from 'node:path'

/** The disk that small-disk.ts shows to a node. */
interface Quota {
  readonly totalBytes: number
  /** The space that other programs seem to use. */
  readonly otherBytes: number
}

const TOTAL_BYTES_MIN = 256 * 1024 * 1024

const fileOf = (data: string): string => `${data}.quota`

export function readQuota(data: string): Quota | undefined {
  if (!fs.existsSync(fileOf(data))) return undefined
  return JSON.parse(fs.readFileSync(fileOf(data), 'utf8')) as Quota
}

/** Makes `share` of the node's disk used. Only the first call chooses its size, and returns it. */
export function fillDisk(data: string, share: number): number {
  const used = usedBytes(data)
  const totalBytes = readQuota(data)?.totalBytes ?? Math.max(TOTAL_BYTES_MIN, used / share)
  const otherBytes = Math.max(0, share * totalBytes - used)
  fs.writeFileSync(`${fileOf(data)}~`, JSON.stringify({ totalBytes, otherBytes }))
  fs.renameSync(`${fileOf(data)}~`, fileOf(data))
  return totalBytes
}

/** The node must be stopped. */
export const removeQuota = (data: string): void => fs.rmSync(fileOf(data))

/** Counts hard links once, and skips what is deleted meanwhile. */
export function usedBytes(data: string): number {
  const sizes = new Map<number, number>()
  for (const name of fs.globSync('**', { cwd: data })) {
    const stats = fs.statSync(join(data, name), { throwIfNoEntry: false })
    if (stats?.isFile()) sizes.set(stats.ino, stats.size)
  }
  return [...sizes.values()].reduce((sum, size) => sum + size, 0)
}
