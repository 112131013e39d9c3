export const KEY_BYTES_MAX = 4_096
export const VALUE_BYTES_MAX = 1_048_576
export const FRAME_HEAD_BYTES_MAX = 256 * 1024
/**
 * The largest body is a watch response for one transaction: 8 MiB of keys and values, plus 4 MiB of
 * expiry events if every write replaced an expired key.
 */
export const FRAME_BODY_BYTES_MAX = 13 * 1024 * 1024
export const FRAME_BYTES_MAX = 4 + FRAME_HEAD_BYTES_MAX + FRAME_BODY_BYTES_MAX
/** Commands from this size on are limited and paced separately, so that smaller ones pass them. */
export const LARGE_WRITE_BYTES = 16 * 1024
/** Replicas per partition. */
export const REPLICAS_MAX = 9
export const IDEMPOTENCY_KEY_BYTES_MAX = 128
/**
 * A request with an idempotency key is refused if it has not run within this time of its arrival.
 * IDEMPOTENCY_LIMITS relies on this bound.
 */
export const IDEMPOTENT_REQUEST_TTL_MS = 60_000
/** Applies separately to the conditions and to the operations of a transaction. */
export const TRANSACTION_OPERATIONS_MAX = 1_024
/** The keys of a Redis command in its main partition, if it also uses other partitions. */
export const PART_OPERATIONS_MAX = 32_768
/** Keys and values together: 8 MiB of values, plus an allowance for their keys. */
export const TRANSACTION_BYTES_MAX = 8 * 1024 * 1024 + 64 * 1024
/** Each condition, each operation and the idempotency key may be in a different group. */
export const TRANSACTION_GROUPS_MAX = 2 * TRANSACTION_OPERATIONS_MAX + 1
export const ROUND_MEMBERS_MAX = 256
/** The writes of a `write-batch` command, and its size, of which clients use at most half. */
export const BATCH_WRITES_MAX = 128
export const BATCH_BYTES_MAX = 256 * 1024
/** Keys per `clear` command. */
export const CLEAR_KEYS_MAX = 1_024
/** Transaction records per `forget` command. */
export const FORGET_BATCH_MAX = 1_024
export const CONTENT_ENCODING_LENGTH_MAX = 128
export const LOCK_OWNER_BYTES_MAX = 128
/** A shorter TTL could run out during one round trip. */
export const LOCK_TTL_MS_MIN = 100
export const LOCK_TTL_MS_MAX = 24 * 3_600 * 1_000
/** The longest finite wait for a lock. */
export const LOCK_WAIT_MS_MAX = 24 * 3_600 * 1_000
/** The highest `limit` of a semaphore. Its holders and waiters together may be 1,024. */
export const SEMAPHORE_LIMIT_MAX = 1_000
/** Keys per lock grant. All replicas and versions must agree on it. */
export const LEASED_KEYS_MAX = 128
/** Lock entries per `renew` or `expire` command. */
export const LOCK_BATCH_MAX = 256
/** The logged locks that a transaction in an old log entry may have. */
export const LOGGED_LOCKS_MAX = 64
/** Fits the largest transaction, its pessimistic locks and the encoding overhead. */
export const COMMAND_BYTES_MAX =
  TRANSACTION_BYTES_MAX + LOGGED_LOCKS_MAX * KEY_BYTES_MAX + 256 * 1024
/** Keys per `sweep` command. */
export const SWEEP_BATCH_MAX = 1_024
/** Sessions per `evict-sessions` command. */
export const EVICTION_BATCH_MAX = 512
export const PRINCIPAL_LENGTH_MAX = 256
export const SCAN_ENTRIES_MAX = 4_096
/** The size limit of a scan page. A page with a single entry may exceed it. */
export const SCAN_BYTES_MAX = 1024 * 1024
export const TIMEOUT_MS_DEFAULT = 5_000
export const TIMEOUT_MS_MAX = 600_000
/** A thousand years, so that expiry times remain safe integers. */
export const TTL_MS_MAX = 1_000 * 366 * 24 * 3_600 * 1_000
/**
 * A command cannot open a session if the applied index that its sender last saw (`knownApplied`) is
 * more than this many entries behind.
 */
export const SESSION_INDEX_WINDOW = 1_000_000
/**
 * The highest term, index or sequence number accepted from a peer. It is unreachable in practice,
 * and leaves headroom so that incrementing it still gives a safe integer.
 */
export const LOG_NUMBER_MAX = 2 ** 52
/** A cluster stays below this revision unless it was restored, promoted or recovered. */
export const NUMBERS_PER_CLUSTER: number = 2 ** 40

/** 1 Mbit/s, a small share of a thin link. */
const BYTES_PER_MS_MIN = 125

/** What a time limit allows for sending `bytes`, where it cannot see their progress. */
export const transferMsMax = (bytes: number): number => Math.floor(bytes / BYTES_PER_MS_MIN)

/** A batch succeeds or times out as a whole, so sending it may take only a quarter of its time. */
export const batchBytesMax = (timeoutMs: number): number =>
  Math.min(BATCH_BYTES_MAX / 2, Math.max(LARGE_WRITE_BYTES, (BYTES_PER_MS_MIN * timeoutMs) / 4))

/**
 * How full a node's disk is; encoded as the index in DISK_LEVELS.
 * - `ok`: there is enough free space.
 * - `low`: the node starts no writes that need space, but still replicates those of other nodes.
 * - `full`: the node writes only what safety requires and what frees space.
 */
export type DiskLevel = (typeof DISK_LEVELS)[number]
/** Below this multiple of the threshold of `full`, where puts have stopped, long reads fail. */
export const NEARLY_FULL_FACTOR = 1.25

export const DISK_LEVELS = ['ok', 'low', 'full'] as const

/** The nesting limit of the codecs. Encoding enforces it, so that every value can be decoded. */
export const VALUE_DEPTH_MAX = 1_000

/** The value of `moveBytesPerSecond` with which the latency of requests sets the rate. */
export const MOVE_RATE_AUTO = 1024 ** 4

/** The inclusive [min, max] of a node's weight, which is stored in hundredths. */
export const WEIGHT_BOUNDS = [0.01, 100] as const
export const LEADER_ZONES_MAX = 32
