import { choice, figure, text, type ValueOf, varint } from '../encoding/layout.ts'
import { bit, flagsByte, ifBit, struct } from '../encoding/struct.ts'
import { PRINCIPAL_LENGTH_MAX } from '../limits.ts'

/** The bounded tables that all callers share. They are encoded as their index. */
const SHARED_TABLES = [
  'sessions',
  'stored results',
  'locks',
  'pessimistic locks',
  'idempotency keys',
  'backups',
  'queues',
  'watches',
  'waiting requests',
  'WebSockets',
  'HTTP watches',
  'client links',
  'snapshots'
] as const

export type SharedTable = (typeof SHARED_TABLES)[number]

/** A table that has no room for some callers. */
export type FullTable = ValueOf<typeof FULL_TABLE>
export const FULL_TABLE = struct(
  { table: choice(SHARED_TABLES, 'a health report names an unknown table') },
  flagsByte(),
  {
    /** Absent if the table belongs to the whole node. */
    group: ifBit(1, varint),
    capacity: figure,
    used: figure,
    held: figure,
    /** The user who holds the most. Empty if more entries have no known user. */
    user: text(PRINCIPAL_LENGTH_MAX),
    /** Whether the user's visitors hold those entries, and not the user. */
    isOfVisitors: bit(2)
  }
)

export type TableSize = Pick<FullTable, 'table' | 'group' | 'capacity' | 'used'>
