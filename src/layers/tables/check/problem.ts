import type { Key } from '../../../client/api/key-api.ts'

/** A repair never changes a row. It corrects only what can be derived from the rows. */
export const REPAIRABLE_KINDS = [
  'missing_entry',
  'stale_entry',
  'unknown_index',
  'shard_version',
  'missing_marker'
] as const

export type ProblemKind =
  | (typeof REPAIRABLE_KINDS)[number]
  | 'duplicate'
  | 'unindexable_row'
  | 'misplaced_row'
  | 'missing_table'
  | 'unfinished_drop'
  | 'unreadable'

export interface Problem {
  readonly kind: ProblemKind
  readonly table?: string
  readonly index?: string
  /** The stored key, without the prefix of the tables. */
  readonly key: Uint8Array
  /** Says what is wrong and, unless a repair corrects it, what a person can do. */
  readonly message: string
  readonly isRepaired: boolean
}

/** A problem, and the writes that correct it. A write without a value is a deletion. */
export interface Finding extends Omit<Problem, 'isRepaired'> {
  readonly repair?: readonly (readonly [key: Key, value?: Uint8Array])[]
}

export const isRepairable = ({ kind }: Problem): boolean =>
  REPAIRABLE_KINDS.some((one) => one === kind)
