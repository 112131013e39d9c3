import { type ByteReader, type ByteWriter, Malformed } from '../../../base/protocol/bytes.ts'
import { GROUPS_MAX, ID_BYTES_MAX, MEMBERS_MAX } from '../../../base/protocol/cluster-map.ts'
import type { GroupId, LogId, NodeId } from '../../../base/protocol/ids.ts'
import { LOG_NUMBER_MAX } from '../../../base/protocol/limits.ts'
import { GROUPS } from '../../../base/protocol/log-change.ts'
import type { Index, Term } from '../../raft/types.ts'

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
  readonly target: LogId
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
  readonly offers: ReadonlyMap<LogId, readonly NodeId[]>
  readonly refused: readonly LogId[]
}

/** What a partition is in its log: a guest, or the host. */
export type LogRole = 'guest' | LogLayout | undefined

/** A log's last guest stores its layout too, so that `keymesh recover` does not need the host. */
export interface LayoutCopy {
  readonly log: LogId
  readonly layout: LogLayout
}

/** A guest that an earlier replica has left behind may have an older copy. */
export function latestCopy(
  log: LogId,
  copies: readonly (LayoutCopy | undefined)[]
): LogLayout | undefined {
  return copies
    .flatMap((copy) => (copy?.log === log ? [copy.layout] : []))
    .sort((a, b) => b.epoch - a.epoch || b.applied.index - a.applied.index)[0]
}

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

/** Layout: 0 for a guest, or 1 · layout for a host, or 2 · log · layout for a guest with a copy. */
export function writeRole(writer: ByteWriter, role: NonNullable<LogRole>, copy?: LayoutCopy): void {
  if (role !== 'guest') writeLayout(writer.u8(1), role)
  else if (copy === undefined) writer.u8(0)
  else writeLayout(writer.u8(2).varint(copy.log), copy.layout)
}

/** Throws Malformed. */
export function readRole(reader: ByteReader): { role: NonNullable<LogRole>; copy?: LayoutCopy } {
  const kind = reader.u8()
  if (kind === 0) return { role: 'guest' }
  if (kind === 1) return { role: readLayout(reader) }
  if (kind !== 2) throw new Malformed(`unknown role ${kind}`)
  return { role: 'guest', copy: { log: reader.varint(), layout: readLayout(reader) } }
}

/**
 * Layout: applied, lastSplit · epoch, createdAt · target or 0 (position) · count, guests · count,
 * offers · count, refused.
 */
function writeLayout(writer: ByteWriter, layout: LogLayout): void {
  const { applied, lastSplit, release, guests, offers } = layout
  writePosition(writePosition(writer, applied), lastSplit)
  writer
    .varint(layout.epoch)
    .varint(layout.createdAt)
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
  GROUPS.write(writer, layout.refused)
}

function readLayout(reader: ByteReader): LogLayout {
  const [applied, lastSplit] = [readPosition(reader), readPosition(reader)]
  const [epoch, createdAt, target] = [reader.varint(), reader.varint(), reader.varint()]
  const release = target === 0 ? undefined : { target, ...readPosition(reader) }
  const guests = reader.list(GROUPS_MAX, () => {
    return { group: reader.varint(), termOffset: reader.varint(), index: reader.varint() }
  })
  const offers = reader.list(GROUPS_MAX, () => {
    return [reader.varint(), reader.list(MEMBERS_MAX, () => reader.text(ID_BYTES_MAX))] as const
  })
  const refused = GROUPS.read(reader)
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
