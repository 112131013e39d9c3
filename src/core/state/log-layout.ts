import { type ByteReader, type ByteWriter, Malformed } from '../../base/protocol/bytes.ts'
import { GROUPS_MAX, ID_BYTES_MAX, MEMBERS_MAX } from '../../base/protocol/cluster-map.ts'
import type { GroupId, NodeId } from '../../base/protocol/ids.ts'
import { LOG_NUMBER_MAX } from '../../base/protocol/limits.ts'
import { readGroups, writeGroups } from '../../base/protocol/log-change.ts'
import type { Index, Term } from '../raft/types.ts'

export interface LogPosition {
  readonly index: Index
  readonly term: Term
}

/** A partition in the log of another. It counts only the entries that concern it. */
export interface Guest {
  readonly group: GroupId
  /** Added to the terms of the log, so that the partition's term rises when it changes its log. */
  readonly termOffset: number
  /** The partition's applied index, which its own meta record must match. */
  readonly index: Index
}

/** The log has stopped writing its partitions, so that `target` may adopt them. */
export interface Release extends LogPosition {
  readonly target: GroupId
}

/**
 * The state of a log that is or was shared. The host's meta record stores it. A log without one has
 * only its host, whose applied index is the log's.
 */
export interface LogLayout {
  readonly applied: LogPosition
  readonly guests: readonly Guest[]
  /** The epoch of the latest split or merge that the log has seen. */
  readonly epoch: number
  /** The index at which a split created the log, or 0. */
  readonly createdAt: Index
  readonly lastSplit: LogPosition
  readonly release: Release | undefined
  /** The merges of `epoch` into this log: the nodes that have offered each source. */
  readonly offers: ReadonlyMap<GroupId, readonly NodeId[]>
  readonly refused: readonly GroupId[]
}

/** What a partition is in its log: a guest, or the host. */
export type LogRole = 'guest' | LogLayout | undefined

export function newLayout(applied: LogPosition): LogLayout {
  const lastSplit = { index: 0, term: 0 }
  return {
    applied,
    guests: [],
    epoch: 0,
    createdAt: 0,
    lastSplit,
    release: undefined,
    offers: new Map(),
    refused: []
  }
}

/**
 * Layout: 0 for a guest, or 1 · applied, lastSplit · epoch, createdAt · target or 0 (position) ·
 * count, guests · count, offers · count, refused.
 */
export function writeRole(writer: ByteWriter, role: NonNullable<LogRole>): void {
  writer.u8(role === 'guest' ? 0 : 1)
  if (role === 'guest') return
  const { applied, lastSplit, release, guests, offers } = role
  writePosition(writePosition(writer, applied), lastSplit)
  writer
    .varint(role.epoch)
    .varint(role.createdAt)
    .varint(release?.target ?? 0)
  if (release !== undefined) writePosition(writer, release)
  writer.varint(guests.length)
  for (const { group, termOffset, index } of guests)
    writer.varint(group).varint(termOffset).varint(index)
  writer.varint(offers.size)
  for (const [source, nodes] of offers) {
    writer.varint(source).varint(nodes.length)
    for (const node of nodes) writer.text(node)
  }
  writeGroups(writer, role.refused)
}

/** Throws Malformed. */
export function readRole(reader: ByteReader): NonNullable<LogRole> {
  if (reader.flags(1) === 0) return 'guest'
  const [applied, lastSplit] = [readPosition(reader), readPosition(reader)]
  const [epoch, createdAt, target] = [reader.varint(), reader.varint(), reader.varint()]
  const release = target === 0 ? undefined : { target, ...readPosition(reader) }
  const guests = reader.list(GROUPS_MAX, () => {
    return { group: reader.varint(), termOffset: reader.varint(), index: reader.varint() }
  })
  const offers = reader.list(GROUPS_MAX, () => {
    return [reader.varint(), reader.list(MEMBERS_MAX, () => reader.text(ID_BYTES_MAX))] as const
  })
  const refused = readGroups(reader)
  return { applied, guests, epoch, createdAt, lastSplit, release, offers: new Map(offers), refused }
}

export function writePosition(writer: ByteWriter, { index, term }: LogPosition): ByteWriter {
  return writer.varint(index).varint(term)
}

export function readPosition(reader: ByteReader): LogPosition {
  const position = { index: reader.varint(), term: reader.varint() }
  if (Math.max(position.index, position.term) > LOG_NUMBER_MAX)
    throw new Malformed('the index or term of a log position is too large')
  return position
}
