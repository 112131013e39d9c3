import { type ByteReader, type ByteWriter, Malformed } from './bytes.ts'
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
  /**
   * Nor was it applied at a later group time. This tells the age of a block, because stamps almost
   * stand still while they are ahead of cluster time.
   */
  readonly time: number
}

/** Adopts the settings of a cluster map, unless the partition has seen later ones. */
interface Configure extends HistoryVersion {
  readonly step: 'configure'
}

/** Drops the blocks before `first`, and deletes some rows of dropped blocks. */
interface Trim {
  readonly step: 'trim'
  readonly first: Boundary
  /** Also ends the open block, so that the next step can drop it. */
  readonly seals: boolean
}

/** Drops the history and forgets its settings, so that the same ones can start it again. */
interface Reset {
  readonly step: 'reset'
}

/** Proposed by the leader itself. A step needs no session, and takes no revision. */
export type HistoryOperation = { readonly type: 'history' } & (Configure | Trim | Reset)

const STEPS = ['configure', 'trim', 'reset'] as const

export const HISTORY_CODEC: Codec<HistoryOperation> = {
  tags: [104],
  size: () => 48,
  write(writer, operation) {
    writer.u8(STEPS.indexOf(operation.step))
    if (operation.step === 'configure') writer.varint(operation.version).varint(operation.since)
    if (operation.step === 'trim')
      writeBoundary(writer, operation.first).u8(operation.seals ? 1 : 0)
  },
  read(reader) {
    const type = 'history'
    const step = STEPS[reader.u8()]
    if (step === undefined) throw new Malformed('unknown step of the history')
    if (step === 'reset') return { type, step }
    if (step === 'trim') return { type, step, first: readBoundary(reader), seals: reader.boolean() }
    return { type, step, version: reader.varint(), since: reader.varint() }
  }
}

export function writeBoundary(writer: ByteWriter, boundary: Boundary): ByteWriter {
  const { block, offset, stamp, position, time } = boundary
  return writer.varint(block).varint(offset).varint(stamp).varint(position).varint(time)
}

export function readBoundary(reader: ByteReader): Boundary {
  return {
    block: reader.varint(),
    offset: reader.varint(),
    stamp: reader.varint(),
    position: reader.varint(),
    time: reader.varint()
  }
}
