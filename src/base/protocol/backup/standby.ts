import { jsonValue, utf8 } from '../bytes.ts'
import type { Stamp } from '../history/stamp.ts'
import type { ClusterId } from '../ids.ts'
import { isSealedEpoch, type StoredSeal } from './seal.ts'

/**
 * A standby has this key, and a promoted one may keep `GUARD` in it. Its tag puts it into
 * partition 0, which decides every step.
 */
export const CURSOR_KEY: Uint8Array = utf8('.standby/{139070}cursor')

/** Replaces the cursor if a restart of the copier that a promotion has ended could revert that. */
export const GUARD: Uint8Array = utf8('{"isGuarded":true}')

/**
 * - `following`: copiers write to the cluster.
 * - `handing-over`: a switch has sealed it, and copies its last changes to `source`.
 * - `handed-over`: `source` has all of them, and nothing has been copied back yet.
 * - `promoting`: no copier writes any more, and some partitions may be unsealed.
 */
const PHASES = ['following', 'handing-over', 'handed-over', 'promoting'] as const

/** A moment of the cluster that is copied. */
export interface SourceMoment {
  /** 0 until the first copy has ended. */
  readonly stamp: Stamp
  /** The date of the stamp, in Unix ms. The lag is the time since then. */
  readonly time: number
  /** The highest revision that the source is known to have issued. */
  readonly counter: number
  /** The stamp of a recent change up to the moment. A source that lacks it was rolled back. */
  readonly changedAt?: Stamp | undefined
}

/** How far a backup has been loaded. */
export interface Loaded {
  /** Names the backup, and how it is divided into pieces. */
  readonly id: string
  readonly firstRevision: number
  readonly pieces: number
}

/** The last whole moment of a standby. Every write of a copier checks and replaces it. */
export interface StandbyCursor extends SourceMoment {
  /** The standby's id before any recovery. */
  readonly cluster: ClusterId
  /** The epoch of its seal. */
  readonly epoch: number
  readonly source: ClusterId
  readonly phase: (typeof PHASES)[number]
  /** The transactions of an unfinished step or alignment. Unless 0, the standby is incomplete. */
  readonly pieces: number
  /** How often a whole standby has become incomplete. */
  readonly incompletePeriods: number
  /** If it is incomplete: a stamp of its own history at which it was whole, or 0 for none. */
  readonly wholeAt: Stamp
  /** If it is incomplete and holds that moment: the revision that this key had then. */
  readonly wholeRevision?: number | undefined
  /** A promotion was forced, and opens data that is no moment of the source. */
  readonly isForced?: true
  /** Set if the last piece was one of a backup. */
  readonly loaded?: Loaded | undefined
  /** The standby's cluster time minus that of the source, which is added to expiry times. */
  readonly shiftMs: number
  /** The users that the standby had before it followed. They stay. */
  readonly ownUsers: readonly string[]
  /** The cluster had data of its own, to which a promotion returns while `stamp` is 0. */
  readonly isRejoin?: true
  /** See `RejoinHooks`. A copier without it clears this when it starts. */
  readonly revertsPromotions?: true | undefined
  /** Random, so that a copier recognizes a write whose reply it has lost. */
  readonly writeId: string
}

const NUMBERS = [
  'stamp',
  'time',
  'counter',
  'epoch',
  'pieces',
  'incompletePeriods',
  'wholeAt',
  'shiftMs'
] as const

export const isIncomplete = ({ pieces }: StandbyCursor): boolean => pieces > 0

/** JSON, because scans and watches of the standby show the key. */
export const encodeCursor = (cursor: StandbyCursor): Uint8Array => utf8(JSON.stringify(cursor))

/**
 * Whether the cursor was written behind the seal that it names, where users cannot write. `seal` is
 * that of partition 0, read after the key. Of an earlier seal, only the epoch can be checked.
 */
export function isAuthentic({ epoch }: StandbyCursor, revision: number, seal: StoredSeal): boolean {
  return revision > seal.since ? epoch === seal.epoch : epoch < seal.epoch
}

/** Returns undefined unless the value has the form of a cursor. See `isAuthentic`. */
export function decodeCursor(value: Uint8Array | undefined): StandbyCursor | undefined {
  const cursor = jsonValue(value) as StandbyCursor | null | undefined
  const isValid =
    typeof cursor?.cluster === 'string' &&
    typeof cursor.source === 'string' &&
    /^[0-9a-f]{32}$/.test(cursor.source) &&
    PHASES.includes(cursor.phase) &&
    NUMBERS.every((name) => Number.isSafeInteger(cursor[name])) &&
    isSealedEpoch(cursor.epoch) &&
    Array.isArray(cursor.ownUsers)
  return isValid ? cursor : undefined
}
