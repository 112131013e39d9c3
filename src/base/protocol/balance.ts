import type { ByteReader, ByteWriter } from './bytes.ts'
import type { BALANCE_MODES } from './limits.ts'

export type BalanceMode = (typeof BALANCE_MODES)[number]

/** The part of the cluster map with which the planner weighs partitions. */
export interface Balance {
  /** Whether the setting `balance` is `size`. */
  readonly isBySize?: boolean
  /** The last reported size of each partition, without its history. Absent while all are small. */
  readonly bytes?: readonly number[] | undefined
  /** The work of each partition at the last balancing by load, as the least bytes it counts as. */
  readonly work?: readonly number[] | undefined
  /** Set while the layout stems from these figures: a hash of the nodes that it was planned for. */
  readonly plannedFor?: number | undefined
  /** Set from an operator's request until the planner has answered it. */
  readonly isRequested?: boolean
}

/**
 * The sizes in the map may be off by about this much. Every partition counts as at least its part
 * of that, so empty ones are spread by their number.
 */
export const SIZE_PRECISION_BYTES = 16 * 1024 * 1024

const FLAGS = { isBySize: 1, bytes: 2, work: 4, plannedFor: 8, isRequested: 16 } as const
const FIELDS = Object.keys(FLAGS) as readonly (keyof Balance)[]

export const balanceModeOf = (map: { readonly balance?: Balance | undefined }): BalanceMode =>
  map.balance?.isBySize ? 'size' : 'count'

/** Layout: flags u8 · (bytes of each partition) · (work of each partition) · (plannedFor). */
export function writeBalance(writer: ByteWriter, balance: Balance): void {
  const { bytes = [], work = [], plannedFor } = balance
  writer.u8(FIELDS.reduce((flags, field) => flags | (balance[field] ? FLAGS[field] : 0), 0))
  for (const figure of [...bytes, ...work]) writer.varint(figure)
  if (plannedFor) writer.varint(plannedFor)
}

export function readBalance(reader: ByteReader, partitions: number): Balance {
  const flags = reader.flags(2 ** FIELDS.length - 1)
  const has = (field: keyof Balance): boolean => (flags & FLAGS[field]) !== 0
  const readFigures = (): number[] => Array.from({ length: partitions }, () => reader.varint())
  return {
    ...(has('isBySize') && { isBySize: true }),
    ...(has('bytes') && { bytes: readFigures() }),
    ...(has('work') && { work: readFigures() }),
    ...(has('plannedFor') && { plannedFor: reader.varint() }),
    ...(has('isRequested') && { isRequested: true })
  }
}
