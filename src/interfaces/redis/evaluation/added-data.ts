import type { Argv } from '../../../client/redis/reply.ts'
import type { CommandSpec } from '../engine/command.ts'
import { type DatabaseRows, lengthOf } from '../engine/rows.ts'

/**
 * Redis flags these as `denyoom`, but they only move an element, and workers take jobs with them.
 */
const MOVES = new Set(['lmove', 'rpoplpush'])
/** The position of the value in the commands that can renew a key. */
const VALUE_POSITIONS: ReadonlyMap<string, number> = new Map([
  ['set', 2],
  ['setex', 3],
  ['psetex', 3]
])

/**
 * Whether a low disk must refuse the command. Like a put, a `SET` counts as a renewal if it
 * replaces a value that expires, and is not longer.
 */
export function addsData({ name, flags }: CommandSpec, argv: Argv, rows: DatabaseRows): boolean {
  if (!flags.includes('denyoom') || MOVES.has(name)) return false
  const value = argv[VALUE_POSITIONS.get(name) ?? argv.length]
  if (value === undefined) return true
  const head = rows.head(argv[1] ?? '')
  return head?.expiresAtMs === undefined || value.length > lengthOf(head)
}
