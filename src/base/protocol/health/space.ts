import { toFigure } from '../bytes.ts'
import { GROUPS_MAX, ID_BYTES_MAX, NODES_MAX } from '../cluster/map.ts'
import { converted, figure, list, text, type ValueOf, varint } from '../encoding/layout.ts'
import { struct } from '../encoding/struct.ts'

/** The estimated disk space of one replica of a log. */
export type LogFootprint = ValueOf<typeof LOG_FOOTPRINT>
const LOG_FOOTPRINT = struct({
  log: varint,
  /** Everything but the history. */
  dataBytes: figure,
  /** The history after compression. */
  historyDiskBytes: figure,
  /** The history as the setting `history-size` counts it. */
  historyBytes: figure,
  /** How much of the data and history the slowest running snapshot has copied. */
  copiedBytes: figure
})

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
export type HistoryDrop = ValueOf<typeof HISTORY_DROP>
const HISTORY_DROP = struct({ node: text(ID_BYTES_MAX), bytes: figure })

/** 0 for no limit, 1 for `frozen`, or else the bytes plus 2. */
const HISTORY_LIMIT = converted(
  figure,
  (stored): { readonly historyLimit?: HistoryLimit | undefined } =>
    stored === 0 ? {} : { historyLimit: stored === 1 ? 'frozen' : stored - 2 },
  ({ historyLimit: limit }) =>
    limit === undefined ? 0 : limit === 'frozen' ? 1 : toFigure(limit) + 2
)

/** The part of a health report that concerns disk space. */
export type SpaceReport = ValueOf<typeof SPACE_REPORT>
export const SPACE_REPORT = struct(
  {
    /** The logs whose state the node has deleted to make room for a snapshot. */
    discarded: list(GROUPS_MAX, varint),
    /** Those of the logs that it leads. */
    footprints: list(GROUPS_MAX, LOG_FOOTPRINT),
    historyDrops: list(NODES_MAX, HISTORY_DROP)
  },
  HISTORY_LIMIT
)
