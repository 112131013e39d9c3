import { compareBytes } from '../../../../base/protocol/bytes.ts'
import { storedBytes } from './backlog.ts'
import type { Level } from './pages.ts'

/*
 * A compaction deletes its input only at its end, so it needs that size again in free space. If it
 * runs out, LevelDB refuses all further writes.
 *
 * LevelDB ends a table once that overlaps ten tables of the next level, which bounds its own
 * compactions. But for a range, it takes small tables until they fill a large one, with all that
 * they overlap: possibly the whole range and twenty tables more. For a single key, it takes only
 * one table of each level. So on a disk with little room, each step compacts a single key.
 */

/** The usual maximum of one such step: ten tables, one at each end, and two of the level above. */
const STEP_TABLES = 14
/** Batches wait for a part of the range that has about this many tables. */
const PART_TABLES = 32
/** `number:bytes['first' @ sequence : type .. 'last' @ sequence : type]` */
const TABLE_LINE = /^ (\d+):\d+\['(.*?)' @ \d+ : \d \.\. '(.*)' @ \d+ : \d\]$/gm

/** A table, with the part of its keys that lies in the range. */
interface Table {
  readonly number: number
  readonly first: Uint8Array
  readonly last: Uint8Array
}

/** The free space for one step, if tables have `tableBytes`. */
export const stepBytes = (level: Level, tableBytes: number): number =>
  Math.min(storedBytes(level), STEP_TABLES * tableBytes)

/** Like `compactRange`. No batch may be written during `exclusively`: it would add to each step. */
export async function compactInSteps(
  level: Level,
  first: Uint8Array,
  last: Uint8Array,
  exclusively: (work: () => Promise<void>) => Promise<void>
): Promise<void> {
  const ends = tablesIn(level, first, last)
    .map((table) => table.last)
    .sort(compareBytes)
  let from = first
  for (const to of [...ends.filter((_, i) => (i + 1) % PART_TABLES === 0), last]) {
    await exclusively(() => compactPart(level, from, to))
    from = to
  }
}

async function compactPart(level: Level, first: Uint8Array, last: Uint8Array): Promise<void> {
  const tried = new Set<number>()
  let key: Uint8Array | undefined = first
  while (key !== undefined) {
    await level.compactRange(key, key)
    key = nextKey(tablesIn(level, first, last), tried)
  }
  // The steps can miss a table, because LevelDB does not escape a backslash in its list of tables.
  await level.compactRange(first, last)
}

/** A key that lies in two tables, of which the upper one is then added to `tried`. */
function nextKey(tables: readonly Table[], tried: Set<number>): Uint8Array | undefined {
  for (const [i, upper] of tables.entries()) {
    for (const lower of tried.has(upper.number) ? [] : tables.slice(i + 1)) {
      const shared = within(upper, lower.first, lower.last)
      if (shared === undefined) continue
      tried.add(upper.number)
      return shortKeyIn(shared)
    }
  }
  return undefined
}

/** LevelDB writes the key to its file LOG several times. */
function shortKeyIn({ first, last }: Table): Uint8Array {
  const differsAt = first.findIndex((byte, i) => byte !== last[i])
  return differsAt < 0 ? first : last.subarray(0, differsAt + 1)
}

/** In the order of their levels. */
function tablesIn(level: Level, first: Uint8Array, last: Uint8Array): Table[] {
  const lines = [...level.getProperty('leveldb.sstables').matchAll(TABLE_LINE)]
  return lines.flatMap(([, number, from = '', to = '']) => {
    const table = { number: Number(number), first: unescaped(from), last: unescaped(to) }
    return within(table, first, last) ?? []
  })
}

function within(table: Table, from: Uint8Array, to: Uint8Array): Table | undefined {
  const first = compareBytes(table.first, from) > 0 ? table.first : from
  const last = compareBytes(table.last, to) < 0 ? table.last : to
  return compareBytes(first, last) <= 0 ? { number: table.number, first, last } : undefined
}

function unescaped(text: string): Uint8Array {
  const byteOf = (_: string, hex: string): string => String.fromCharCode(Number.parseInt(hex, 16))
  return Buffer.from(text.replace(/\\x([0-9a-f]{2})/g, byteOf), 'latin1')
}
