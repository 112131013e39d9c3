import { setTimeout as wait } from 'node:timers/promises'
import { sum } from '../../../../base/platform/sum.ts'
import { equalBytes } from '../../../../base/protocol/bytes.ts'
import { spaceUnder } from '../../disk/files.ts'
import { AFTER_ALL_KEYS } from '../../layout/store-keys.ts'
import type { Level } from './pages.ts'

// LevelDB merges all of level 0 with all of level 1 in one compaction, which needs their size again
// in free space. A bulk load can grow level 1 to hundreds of megabytes.

export const LEVELS: readonly number[] = [0, 1, 2, 3, 4, 5, 6]
const MIB = 1024 * 1024
/** Beyond these, LevelDB compacts by itself. */
const SETTLED = { level0Files: 3, level1Bytes: 10 * MIB } as const
const RANGE = { level1BytesMax: 32 * MIB, pollMs: 100 } as const
/** The wait is bounded, because only a write reports that a compaction has failed. */
const WRITE = { spaceFactor: 2, pollMs: 10, pollsMax: 200 } as const

/** Call before compacting from the key `first` on, which would rewrite the whole backlog. */
export async function awaitSmallBacklog(level: Level, first: Uint8Array): Promise<void> {
  const touchesTables = !equalBytes(first, AFTER_ALL_KEYS)
  while (touchesTables && sizeOf(statsOf(level), 1).bytes > RANGE.level1BytesMax)
    await wait(RANGE.pollMs)
}

/** Call before a write, so that the backlog never outgrows the free space. */
export async function awaitRoomForBacklog(level: Level): Promise<void> {
  for (let polls = 0; polls < WRITE.pollsMax && lacksRoom(level); polls++) await wait(WRITE.pollMs)
}

function lacksRoom(level: Level): boolean {
  const stats = statsOf(level)
  const [level0, level1] = [sizeOf(stats, 0), sizeOf(stats, 1)]
  if (level0.files <= SETTLED.level0Files && level1.bytes <= SETTLED.level1Bytes) return false
  return spaceUnder(level.location).freeBytes < WRITE.spaceFactor * (level0.bytes + level1.bytes)
}

/** The size of all tables, to the nearest MiB of each level. */
export function storedBytes(level: Level): number {
  const stats = statsOf(level)
  return sum(LEVELS.map((number) => sizeOf(stats, number).bytes))
}

const statsOf = (level: Level): string => level.getProperty('leveldb.stats')

/** The statistics have a row for each level in use: its number, its files and its size in MiB. */
function sizeOf(stats: string, number: number): { readonly files: number; readonly bytes: number } {
  const [, files = 0, mib = 0] = new RegExp(`^ *${number} +(\\d+) +(\\d+) `, 'm').exec(stats) ?? []
  return { files: Number(files), bytes: Number(mib) * MIB }
}
