import { type ByteReader, type ByteWriter, Malformed } from '../bytes.ts'
import type { GroupId } from '../ids.ts'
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

export interface TableSize {
  readonly table: SharedTable
  /** Absent if the table belongs to the whole node. */
  readonly group?: GroupId
  readonly capacity: number
  readonly used: number
}

/** A table that has no room for some callers. */
export interface FullTable extends TableSize {
  /** The user who holds the most. Empty if more entries have no known user. */
  readonly user: string
  /** Whether the user's visitors hold those entries, and not the user. */
  readonly isOfVisitors: boolean
  readonly held: number
}

const HAS_GROUP = 1
const OF_VISITORS = 2

/** Layout: table, flags u8 · [group] · capacity, used, held varints · user with its length. */
export function writeFullTable(writer: ByteWriter, full: FullTable): void {
  const { table, group, capacity, used, held, user, isOfVisitors } = full
  writer.u8(SHARED_TABLES.indexOf(table))
  writer.u8((group === undefined ? 0 : HAS_GROUP) | (isOfVisitors ? OF_VISITORS : 0))
  if (group !== undefined) writer.varint(group)
  writer.figure(capacity).figure(used).figure(held).text(user)
}

/** Throws Malformed. */
export function readFullTable(reader: ByteReader): FullTable {
  const table = SHARED_TABLES[reader.u8()]
  if (table === undefined) throw new Malformed('a health report names an unknown table')
  const flags = reader.flags(HAS_GROUP | OF_VISITORS)
  return {
    table,
    ...((flags & HAS_GROUP) !== 0 && { group: reader.varint() }),
    capacity: reader.varint(),
    used: reader.varint(),
    held: reader.varint(),
    user: reader.text(PRINCIPAL_LENGTH_MAX),
    isOfVisitors: (flags & OF_VISITORS) !== 0
  }
}
