import fs from 'node:fs'
import { join } from 'node:path'

/** The size of all files below `directory`, which a running node may change meanwhile. */
export function usedBytes(directory: string): number {
  const names = fs.readdirSync(directory, { recursive: true, encoding: 'utf8' })
  const stats = names.map((name) => fs.statSync(join(directory, name), { throwIfNoEntry: false }))
  // Hard links share their space.
  const sizes = new Map(stats.map((stat) => [stat?.ino, stat?.size ?? 0]))
  return [...sizes.values()].reduce((sum, size) => sum + size, 0)
}
