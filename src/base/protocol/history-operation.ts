import type { ByteReader, ByteWriter } from './bytes.ts'
import type { HistoryVersion } from './cluster-map.ts'
import type { Codec } from './operation-codec.ts'
import type { Stamp } from './stamp.ts'

/** The start of a block in a partition's history. No field is lower in a later block. */
export interface Boundary {
  readonly block: number
  /** The size of all earlier blocks, including the deleted ones. */
  readonly offset: number
  /** No earlier change has a higher stamp or position. */
  readonly stamp: Stamp
  readonly position: number
}

/** Proposed by the leader itself. A step needs no session, and takes no revision. */
export type HistoryOperation = {
  readonly type: 'history'
} /** Adopts the settings of a cluster map, unless the partition has seen later ones. */ & (
  | ({ readonly step: 'configure' } & HistoryVersion)
  /**
   * Drops the blocks before `first`, and deletes some rows of dropped blocks. With `seals`, it also
   * ends the open block, so that the next step can drop it.
   */
  | { readonly step: 'trim'; readonly first: Boundary; readonly seals: boolean }
)

export const HISTORY_CODEC: Codec<HistoryOperation> = {
  tags: [104],
  size: () => 40,
  write(writer, operation) {
    if (operation.step === 'trim')
      writeBoundary(writer.u8(1), operation.first).u8(operation.seals ? 1 : 0)
    else writer.u8(0).varint(operation.version).varint(operation.since)
  },
  read: (reader) =>
    reader.boolean()
      ? { type: 'history', step: 'trim', first: readBoundary(reader), seals: reader.boolean() }
      : { type: 'history', step: 'configure', version: reader.varint(), since: reader.varint() }
}

export function writeBoundary(writer: ByteWriter, boundary: Boundary): ByteWriter {
  const { block, offset, stamp, position } = boundary
  return writer.varint(block).varint(offset).varint(stamp).varint(position)
}

export function readBoundary(reader: ByteReader): Boundary {
  return {
    block: reader.varint(),
    offset: reader.varint(),
    stamp: reader.varint(),
    position: reader.varint()
  }
}
