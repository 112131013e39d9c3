import { ByteReader, ByteWriter, Malformed } from '../../../base/protocol/bytes.ts'
import { stateSlab } from '../../../base/protocol/encoding/slab.ts'
import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import { LOG_NUMBER_MAX } from '../../../base/protocol/limits.ts'
import type { Index, Term } from '../../raft/types.ts'
import { type PendingChunks, pendingChunks } from '../commands/chunked-write.ts'
import { type LayoutCopy, LOG_ROLE, type LogPosition, type LogRole } from '../log/log-layout.ts'
import { SAVED_DATABASES, type SavedDatabases } from '../redis/databases.ts'
import { hashItem, MULTISET_HASH, MultisetHash } from '../rows/multiset-hash.ts'
import { META_KEY } from '../rows/row-keys.ts'
import { addRows, type Row } from '../rows/rows.ts'
import { loadSessions, type Session } from '../sessions/sessions.ts'

/** The summary of a replica's state, written with every flush. */
export interface Meta {
  /** The last applied entry, as the partition counts them. */
  readonly index: Index
  readonly term: Term
  /** The last value taken from the group's counter. */
  readonly counter: number
  /** The highest time of any applied entry, in Unix ms. */
  readonly time: number
  /** See PartitionStamps.applied. */
  readonly stamp?: Stamp
  /** The current Raft configuration (opaque here) and its log index. */
  readonly configurationIndex: Index
  readonly configuration: Uint8Array
  /** The number of stored keys, including expired keys that have not been swept yet. */
  readonly keys: number
  readonly sessions: number
  /** See Sessions.minKnownApplied. */
  readonly minKnownApplied: Index
  readonly dataHash: MultisetHash
  readonly sessionHash: MultisetHash
  readonly role?: LogRole
  readonly databases?: SavedDatabases | undefined
  readonly chunks?: PendingChunks | undefined
  /** See Transactions.hasRounds. */
  readonly hasRounds?: boolean
  /** Stored only for a guest. */
  readonly copy?: LayoutCopy | undefined
}

/** The rows that are loaded into memory when a replica opens its state. */
export interface StoredRows {
  readonly sessions: readonly Row[]
  readonly transactions: readonly Row[]
  readonly locks: readonly Row[]
}

export const NO_ROWS: StoredRows = { sessions: [], transactions: [], locks: [] }

/** The state loaded from a table. User keys are not loaded. */
export interface SavedState {
  /** Undefined before the first flush. */
  readonly meta: Meta | undefined
  /** The hash of all rows except sessions, transactions and locks. It is updated in place. */
  readonly dataHash: MultisetHash
  readonly sessions: readonly Session[]
  readonly transactions: readonly Row[]
  readonly locks: readonly Row[]
}

const META_VERSION = 2
/** The format of a record with a role. It needs cluster version 3. */
const ROLE_META_VERSION = 3
/** The same two formats with the counts of Redis databases. They need cluster version 3 too. */
const DATABASES_META_VERSION = 4
const FULL_META_VERSION = 5
/** This bit of the version byte marks a record with pending chunks. */
const HAS_CHUNKS = 0x80
/** This one marks a record with stamps. It needs cluster version 4. */
const HAS_STAMPS = 0x40
/** This one needs cluster version 7. */
const HAS_ROUNDS = 0x20

/**
 * Layout: version u8 · index, term, counter, time, configurationIndex varints · configuration with
 * its length · keys, sessions, minKnownApplied varints · data and session hashes 4 × u32 · role ·
 * databases · stamp · pending chunks · hash of the preceding bytes 2 × u32. Each flush writes it,
 * and the fields that it always has are faster by hand.
 */
export function encodeMeta(meta: Meta): Uint8Array {
  const writer = new ByteWriter(1_024 + meta.configuration.length)
  const versions = meta.databases
    ? ([DATABASES_META_VERSION, FULL_META_VERSION] as const)
    : ([META_VERSION, ROLE_META_VERSION] as const)
  const { stamp = 0 } = meta
  const flags = (meta.chunks ? HAS_CHUNKS : 0) | (stamp > 0 ? HAS_STAMPS : 0)
  writer
    .u8(versions[meta.role === undefined ? 0 : 1] | flags | (meta.hasRounds ? HAS_ROUNDS : 0))
    .varint(meta.index)
    .varint(meta.term)
    .varint(meta.counter)
  writer.varint(meta.time).varint(meta.configurationIndex).bytes(meta.configuration)
  writer.varint(meta.keys).varint(meta.sessions).varint(meta.minKnownApplied)
  meta.dataHash.write(writer)
  meta.sessionHash.write(writer)
  if (meta.role !== undefined) LOG_ROLE.write(writer, { role: meta.role, copy: meta.copy })
  if (meta.databases !== undefined) SAVED_DATABASES.write(writer, meta.databases)
  if (stamp > 0) writer.varint(stamp)
  if (meta.chunks !== undefined) pendingChunks(stamp > 0).write(writer, meta.chunks)
  const [a, b] = hashItem(META_KEY, writer.written, 0)
  writer.u32(a >>> 0).u32(b >>> 0)
  return stateSlab.copy(writer.finish())
}

export function decodeMeta(bytes: Uint8Array): Meta {
  const reader = new ByteReader(bytes)
  const first = reader.u8()
  const version = first & ~(HAS_CHUNKS | HAS_STAMPS | HAS_ROUNDS)
  const hasStamps = (first & HAS_STAMPS) !== 0
  if (version < META_VERSION || version > FULL_META_VERSION)
    throw new Malformed('unknown meta version')
  const hasRole = version === ROLE_META_VERSION || version === FULL_META_VERSION
  const meta = {
    index: reader.varint(),
    term: reader.varint(),
    counter: reader.varint(),
    time: reader.varint(),
    configurationIndex: reader.varint(),
    configuration: reader.bytes().slice(),
    keys: reader.varint(),
    sessions: reader.varint(),
    minKnownApplied: reader.varint(),
    dataHash: MULTISET_HASH.read(reader),
    sessionHash: MULTISET_HASH.read(reader),
    ...((first & HAS_ROUNDS) !== 0 && { hasRounds: true }),
    ...(hasRole && LOG_ROLE.read(reader)),
    ...(version >= DATABASES_META_VERSION && { databases: SAVED_DATABASES.read(reader) }),
    ...(hasStamps && { stamp: reader.varint() }),
    ...((first & HAS_CHUNKS) !== 0 && { chunks: pendingChunks(hasStamps).read(reader) })
  }
  const [a, b] = hashItem(META_KEY, bytes.subarray(0, reader.offset), 0)
  const isIntact = reader.u32() === a >>> 0 && reader.u32() === b >>> 0
  reader.end()
  if (!isIntact) throw new Malformed('the meta record does not match its hash')
  if (Math.max(meta.index, meta.term, meta.counter) > LOG_NUMBER_MAX) {
    throw new Malformed('the index, term or counter of the meta record is too large')
  }
  if (meta.minKnownApplied > meta.index)
    throw new Malformed('minKnownApplied in the meta record is above the applied index')
  return meta
}

/**
 * `meta` is the row under META_KEY; the other rows may be in any order. Throws Malformed if the
 * rows are inconsistent. The replica must then be rebuilt from another replica.
 */
export function loadSavedState(
  meta: Uint8Array | undefined,
  { sessions, transactions, locks }: StoredRows
): SavedState {
  if (meta === undefined) {
    const count = sessions.length + transactions.length + locks.length
    if (count > 0) throw new Malformed(`the state has ${count} rows but no meta record`)
    return { meta: undefined, dataHash: new MultisetHash(), sessions: [], transactions, locks }
  }
  const decoded = decodeMeta(meta)
  const rows = new MultisetHash()
  addRows(rows, transactions)
  addRows(rows, locks)
  const dataHash = decoded.dataHash.minus(rows)
  const saved = { meta: decoded, dataHash, sessions: loadSessions(sessions), transactions, locks }
  const hash = new MultisetHash()
  for (const { recordHash } of saved.sessions) if (recordHash !== undefined) hash.add(recordHash)
  if (saved.sessions.length !== saved.meta.sessions || !hash.equals(saved.meta.sessionHash)) {
    throw new Malformed('the sessions do not match the hash of the last flush')
  }
  return saved
}

/** The last applied entry of the log that the partition hosts. */
export function logPositionOf({ index, term, role }: Meta): LogPosition {
  return typeof role === 'object' ? role.applied : { index, term }
}
