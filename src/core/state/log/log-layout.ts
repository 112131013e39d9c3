import { GROUPS } from '../../../base/protocol/cluster/log-change.ts'
import { GROUPS_MAX, ID_BYTES_MAX, MEMBERS_MAX } from '../../../base/protocol/cluster/map.ts'
import {
  checked,
  constant,
  converted,
  list,
  mapOf,
  text,
  type ValueOf,
  varint
} from '../../../base/protocol/encoding/layout.ts'
import { ifFields, struct } from '../../../base/protocol/encoding/struct.ts'
import { versioned } from '../../../base/protocol/encoding/union.ts'
import type { LogId } from '../../../base/protocol/ids.ts'
import { LOG_NUMBER_MAX } from '../../../base/protocol/limits.ts'

export type LogPosition = ValueOf<typeof LOG_POSITION>
export const LOG_POSITION = checked(
  struct({ index: varint, term: varint }),
  ({ index, term }) =>
    Math.max(index, term) > LOG_NUMBER_MAX && 'the index or term of a log position is too large'
)

/** A partition in the log of another. It counts only the entries that concern it. */
export type Guest = ValueOf<typeof GUEST>
const GUEST = struct({
  group: varint,
  /** Added to the terms of the log, so that the partition's term rises when it changes its log. */
  termOffset: varint,
  /** The partition's applied index, which its own meta record must match. */
  index: varint
})

/** The log has stopped writing its partitions, so that `target` may adopt them. */
export interface Release extends LogPosition {
  readonly target: LogId
}

const hasTarget = ({ target }: Pick<Release, 'target'>): boolean => target !== 0
const RELEASE = converted(
  struct({ target: varint, position: ifFields(hasTarget, LOG_POSITION) }),
  ({ target, position }): Release | undefined => position && { target, ...position },
  (release) => ({ target: release?.target ?? 0, position: release })
)

/**
 * The state of a log that is or was shared. The host's meta record stores it. A log without one has
 * only its host, whose applied index is the log's.
 */
export type LogLayout = ValueOf<typeof LOG_LAYOUT>
const LOG_LAYOUT = struct({
  applied: LOG_POSITION,
  lastSplit: LOG_POSITION,
  /** The epoch of the latest split or merge that the log has seen. */
  epoch: varint,
  /** The index at which a split created the log, or 0. */
  createdAt: varint,
  release: RELEASE,
  guests: list(GROUPS_MAX, GUEST),
  /** The merges of `epoch` into this log: the nodes that have offered each source. */
  offers: mapOf(GROUPS_MAX, varint, list(MEMBERS_MAX, text(ID_BYTES_MAX))),
  refused: GROUPS
})

/** What a partition is in its log: a guest, or the host. */
export type LogRole = 'guest' | LogLayout | undefined

/** A log's last guest stores its layout too, so that `keymesh recover` does not need the host. */
export type LayoutCopy = ValueOf<typeof LAYOUT_COPY>
const LAYOUT_COPY = struct({ log: varint, layout: LOG_LAYOUT })

export const LOG_ROLE = versioned<{ role: NonNullable<LogRole>; copy?: LayoutCopy | undefined }>(
  {
    0: struct({ role: constant('guest') }),
    1: struct({ role: LOG_LAYOUT }),
    2: struct({ role: constant('guest'), copy: LAYOUT_COPY })
  },
  ({ role, copy }) => (role !== 'guest' ? 1 : copy ? 2 : 0),
  (kind) => `unknown role ${kind}`
)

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
