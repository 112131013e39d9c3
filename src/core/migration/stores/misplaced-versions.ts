import { setImmediate as nextTurn } from 'node:timers/promises'
import {
  type Manifest,
  type TableFile,
  withoutSuffix
} from '../../storage/leveldb/formats/file-formats.ts'
import { LevelCursor } from './level-cursor.ts'
import { compareVersions, sortedLevels, splitKeys } from './split-keys.ts'

/** The search yields to the event loop after this many steps, each of which may read a table. */
const STEPS_PER_TURN = 64

interface MisplacedVersions {
  /** The keys of which a table holds only outdated versions that could hide the newest one. */
  readonly keys: Map<TableFile, Uint8Array[]>
  /** Tables that could not be searched completely. */
  readonly damaged: Set<TableFile>
}

/**
 * Finds the older parts of split keys, and the versions that lie above a newer one because LevelDB
 * has already compacted the other part. The manifest does not show the latter, and neither does a
 * check of the rows: an iterator returns the newest version, but `get` the uppermost. So this
 * compares the levels, and reads only the blocks in which they overlap.
 */
export async function findMisplacedVersions(
  directory: string,
  manifest: Manifest
): Promise<MisplacedVersions> {
  const found: MisplacedVersions = { keys: new Map(), damaged: new Set() }
  const add = (table: TableFile, key: Uint8Array): void => {
    found.keys.getOrInsert(table, []).push(Uint8Array.from(key))
  }
  for (const { table, key } of splitKeys(manifest)) add(table, key)
  let cursors = sortedLevels(manifest).map(
    (tables) => new LevelCursor(directory, tables, (table) => found.damaged.add(table))
  )
  for (let steps = 1; ; steps++) {
    if (cursors.some(isDone)) cursors = cursors.filter((cursor) => !cursor.isDone)
    if (cursors.length < 2) return found
    step(cursors, add)
    if (steps % STEPS_PER_TURN === 0) await nextTurn()
  }
}

const isDone = (cursor: LevelCursor): boolean => cursor.isDone

/** Moves past the smallest key. Each cursor is at the newest version of a key in its level. */
function step(
  cursors: readonly LevelCursor[],
  add: (table: TableFile, key: Uint8Array) => void
): void {
  let first = cursors[0] as LevelCursor
  let second: LevelCursor | undefined
  for (const cursor of cursors) {
    if (cursor === first) continue
    if (cursor.entry.compare(first.entry) < 0) [first, second] = [cursor, first]
    else if (second === undefined || cursor.entry.compare(second.entry) < 0) second = cursor
  }
  const { entry } = second as LevelCursor
  if (first.entry.compare(entry) < 0) {
    first.seek(entry)
    return
  }
  // The uppermost level with this key leaves it. The next step compares those below.
  const version = first.entry.key
  const isOutdated = cursors.some(
    ({ entry: other }) => other.compare(entry) === 0 && compareVersions(other.key, version) > 0
  )
  if (isOutdated) add(first.table, withoutSuffix(version))
  do first.next()
  while (!first.isDone && first.entry.compare(entry) === 0)
}
