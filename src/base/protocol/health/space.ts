import { type ByteReader, type ByteWriter, toFigure } from '../bytes.ts'
import { GROUPS_MAX, ID_BYTES_MAX, NODES_MAX } from '../cluster-map.ts'
import type { LogId, NodeId } from '../ids.ts'

/** The estimated disk space of one replica of a log. */
export interface LogFootprint {
  readonly log: LogId
  /** Everything but the history. */
  readonly dataBytes: number
  /** The history after compression. */
  readonly historyDiskBytes: number
  /** The history as the setting `history-size` counts it. */
  readonly historyBytes: number
  /** How much of the data and history the slowest running snapshot has copied. */
  readonly copiedBytes: number
}

/**
 * What a node that is short of disk space asks of the logs in which it votes: that their histories
 * stop growing, or that each keeps at most this many bytes.
 */
export type HistoryLimit = 'frozen' | number

/**
 * Why a node has no room for a write. A `passing` shortfall ends with its flushes and garbage
 * collection. A `lasting` one needs deletes, or space from elsewhere. Encoded as the index.
 */
export const SHORTFALLS = ['passing', 'lasting'] as const
export type Shortfall = (typeof SHORTFALLS)[number]

/** The history that a leader has recently dropped because `node` was short of disk space. */
export interface HistoryDrop {
  readonly node: NodeId
  readonly bytes: number
}

/** The part of a health report that concerns disk space. */
export interface SpaceReport {
  /** The logs whose state the node has deleted to make room for a snapshot. */
  readonly discarded: readonly LogId[]
  /** Those of the logs that it leads. */
  readonly footprints: readonly LogFootprint[]
  readonly historyDrops: readonly HistoryDrop[]
  readonly historyLimit?: HistoryLimit | undefined
}

/**
 * Layout: count, discarded logs · count, footprints (log, dataBytes, historyDiskBytes,
 * historyBytes, copiedBytes) · count, drops (node id, bytes) · limit: 0 for none, 1 for `frozen`,
 * or else the bytes plus 2.
 */
export function writeSpaceReport(writer: ByteWriter, report: SpaceReport): void {
  const { discarded, footprints, historyDrops, historyLimit: limit } = report
  writer.varint(discarded.length)
  for (const log of discarded) writer.varint(log)
  writer.varint(footprints.length)
  for (const { log, dataBytes, historyDiskBytes, historyBytes, copiedBytes } of footprints) {
    writer.varint(log).figure(dataBytes).figure(historyDiskBytes)
    writer.figure(historyBytes).figure(copiedBytes)
  }
  writer.varint(historyDrops.length)
  for (const { node, bytes } of historyDrops) writer.text(node).figure(bytes)
  writer.figure(limit === undefined ? 0 : limit === 'frozen' ? 1 : toFigure(limit) + 2)
}

/** Throws Malformed. */
export function readSpaceReport(reader: ByteReader): SpaceReport {
  const discarded = reader.list(GROUPS_MAX, () => reader.varint())
  const footprints = reader.list(GROUPS_MAX, () => ({
    log: reader.varint(),
    dataBytes: reader.varint(),
    historyDiskBytes: reader.varint(),
    historyBytes: reader.varint(),
    copiedBytes: reader.varint()
  }))
  const historyDrops = reader.list(NODES_MAX, () => ({
    node: reader.text(ID_BYTES_MAX),
    bytes: reader.varint()
  }))
  const limit = reader.varint()
  const lists = { discarded, footprints, historyDrops }
  return limit === 0 ? lists : { ...lists, historyLimit: limit === 1 ? 'frozen' : limit - 2 }
}
