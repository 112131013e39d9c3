import { SETTINGS } from '../../base/protocol/settings/table.ts'
import {
  ELECTION_TICKS,
  FAILOVER_MS,
  HEARTBEAT_TICKS,
  REPLY_MS,
  SLOW_REPLY_MS,
  TICK_MS
} from '../../base/protocol/timing.ts'
import { BALANCE_AFTER_MS } from '../placement/balancer.ts'
import type { SnapshotLimits } from '../replication/snapshots/snapshot-sender.ts'
import type { RecentChangesLimits } from '../replication/watches/recent-changes-budget.ts'
import type { RowMemoryLimits } from '../storage/cache/row-memory.ts'
import { VALUE_LIMITS, type ValueLimits } from '../storage/values/separated-store.ts'
import type { TransactionTimeouts } from '../two-phase-commit/transaction-service.ts'

/** Tuning parameters that may differ between nodes and restarts. NODE_LIMITS has the defaults. */
export interface NodeLimits
  extends ValueLimits,
    RowMemoryLimits,
    TransactionTimeouts,
    SnapshotLimits,
    RecentChangesLimits {
  readonly tickMs: number
  /** The node warns if a Redis database that is kept in one partition exceeds this size on disk. */
  readonly redisDatabaseBytesMax: number
  /** The most that a Redis command may fetch or return. It takes four times as much memory. */
  readonly redisReplyBytesMax: number
  /** The time limit of the scripts of one Redis call. */
  readonly redisScriptMsMax: number
  /**
   * With this much work (see `Keyspace.charge`), a Redis call leaves the event loop at the latest.
   */
  readonly redisInlineUnitsMax: number
  /** Such a call's changes are applied in chunks of this many rows, which take 10 to 20 ms. */
  readonly redisChunkRowsMax: number
  /** The threads for such calls. Each may need as much memory as the largest reply. */
  readonly redisThreadsMax: number
  /** Election timeouts are drawn from `electionTicks + 1` to `2 * electionTicks` ticks. */
  readonly electionTicks: number
  readonly heartbeatTicks: number
  /** The longest interval between flushes of changed state. */
  readonly flushMs: number
  /**
   * A flush starts when this many bytes have changed. With 100-byte values, flushing 2 MiB blocks
   * the event loop for 14 to 36 ms, and flushing 8 MiB for 59 to 92 ms.
   */
  readonly flushBytes: number
  /** Writes are rejected while more than this many bytes are waiting to be flushed. */
  readonly unflushedBytesMax: number
  /** The highest admission limit on the bytes of small writes, and on those of large ones. */
  readonly admittedBytesMax: number
  /**
   * This many bytes of large writes may wait beyond that limit. A rejected one is sent again, often
   * over a link that also carries the log.
   */
  readonly queuedWriteBytesMax: number
  /** The size of the InputBudget. A request takes several times its size while it runs. */
  readonly inputBytesMax: number
  /** The size of the OutputBudget. */
  readonly outputBytesMax: number
  /** A group gets a Bloom filter of its keys after this many lookups of absent ones. */
  readonly keyFilterMisses: number
  /** The memory for the keys of scanned ranges; see KeyDirectory. */
  readonly directoryBytes: number
  /** If a node's partitions together apply this many entries per tick, followers use batches. */
  readonly busyEntriesPerTick: number
  /** A leader that works for this much of the time has its followers serve strong reads too. */
  readonly busyPercent: number
  /** The number of flushed entries that each partition keeps for lagging followers. */
  readonly logEntriesKept: number
  /** Above this log size, flushed entries are dropped even if a follower needs them. */
  readonly logBytesMax: number
  /** Older flushed entries are kept only while the log is small compared with the state. */
  readonly logAgeMsMax: number
  /** How often all stored data is verified; 0 means never. */
  readonly scrubMs: number
  readonly segmentBytes: number
  /** A log with this many keys counts as one of the default `splitBytes`. */
  readonly sharedKeysMax: number
  /** How long a node must hold more than its share before partitions move. */
  readonly balanceAfterMs: number
  /** Partitions count as this many times their size, so that a simulation needs little data. */
  readonly sizeFactor: number
  /** The next five fields are documented in RaftOptions. */
  readonly appendBytesMax: number
  readonly inflightAppendsMax: number
  readonly inflightBytesMax: number
  readonly uncommittedBytesMax: number
  readonly tailBytesMax: number
  /** The memory for the RecentWrites of all logs. The default holds about 60,000 short keys. */
  readonly recentWriteBytesMax: number
  /**
   * Below this much usable space, the disk is `low` and the node rejects writes other than deletes.
   * It must cover a LevelDB compaction, which can temporarily need 250 MiB.
   */
  readonly diskLowBytes: number
  /**
   * Below this much usable space, the disk is `full`: only votes and other metadata are written.
   */
  readonly diskFullBytes: number
  /** Preallocated space that the node releases when other programs fill the disk. */
  readonly diskReserveBytes: number
  /** Extra space that a flush may need when LevelDB writes out its write buffer. */
  readonly flushOverheadBytes: number
  readonly writeBufferBytes: number
  /** LevelDB's open tables, each of which holds 2 MiB of rows. */
  readonly openTablesMax: number
  /** The memory for their indexes. Fewer tables are open if that is not enough. */
  readonly tableIndexBytes: number
}

const MIB = 1024 * 1024

export const NODE_LIMITS: NodeLimits = {
  ...VALUE_LIMITS,
  tickMs: TICK_MS,
  redisDatabaseBytesMax: 1024 ** 3,
  redisReplyBytesMax: 256 * MIB,
  redisScriptMsMax: 5_000,
  redisInlineUnitsMax: 40 * MIB,
  redisChunkRowsMax: 1_024,
  redisThreadsMax: 4,
  electionTicks: ELECTION_TICKS,
  heartbeatTicks: HEARTBEAT_TICKS,
  flushMs: 1_000,
  flushBytes: 2 * MIB,
  unflushedBytesMax: 96 * MIB,
  // Followers drop appends from this size on, so only copies of stored rows go far beyond it.
  rowMemoryBytesMax: 2 * 96 * MIB,
  admittedBytesMax: 64 * MIB,
  queuedWriteBytesMax: 32 * MIB,
  inputBytesMax: 128 * MIB,
  outputBytesMax: 256 * MIB,
  keyFilterMisses: 256,
  directoryBytes: 32 * MIB,
  waitedForMsMax: SLOW_REPLY_MS,
  partAgeMsMax: FAILOVER_MS,
  forgetMs: 1_000,
  stepMsMax: FAILOVER_MS + REPLY_MS,
  busyEntriesPerTick: 100,
  busyPercent: 80,
  logEntriesKept: 10_000,
  logBytesMax: 1024 * MIB,
  logAgeMsMax: 45_000,
  scrubMs: 24 * 3_600_000,
  segmentBytes: 64 * MIB,
  sharedKeysMax: 4_000_000,
  balanceAfterMs: BALANCE_AFTER_MS,
  sizeFactor: 1,
  appendBytesMax: 256 * 1024,
  inflightAppendsMax: 64,
  inflightBytesMax: 4 * MIB,
  uncommittedBytesMax: 16 * MIB,
  tailBytesMax: 256 * 1024,
  snapshotWindowBytes: 256 * 1024,
  snapshotChunkBytes: 64 * 1024,
  snapshotPageEntries: 512,
  recentChangesMax: 65_536,
  recentBytesMax: 16 * MIB,
  nodeRecentBytesMax: 64 * MIB,
  recentWriteBytesMax: 4 * MIB,
  diskLowBytes: 512 * MIB,
  diskFullBytes: 128 * MIB,
  diskReserveBytes: 32 * MIB,
  flushOverheadBytes: 16 * MIB,
  writeBufferBytes: 16 * MIB,
  openTablesMax: 8_000,
  tableIndexBytes: 4096 * MIB
}

/** Even a small disk needs this much free space for a LevelDB compaction. */
const LOW_BYTES_MIN = 32 * MIB
/** One compaction rewrites up to twelve write buffers, and all tables that they overlap. */
const WRITE_BUFFERS_KEPT_FREE = 32

/** Scales `limits` down for disks smaller than 8 GiB. */
export function limitsForDisk(totalBytes: number, limits: NodeLimits = NODE_LIMITS): NodeLimits {
  const share = (divisor: number, max: number): number =>
    Math.min(max, Math.floor(totalBytes / divisor))
  const diskLowBytes = Math.max(
    share(8, limits.diskLowBytes),
    Math.min(LOW_BYTES_MIN, limits.diskLowBytes, share(2, limits.diskLowBytes))
  )
  const logBytesMax = share(8, limits.logBytesMax)
  const writeBufferBytes = Math.min(
    limits.writeBufferBytes,
    Math.floor(diskLowBytes / WRITE_BUFFERS_KEPT_FREE)
  )
  const flushOverheadBytes = Math.min(limits.flushOverheadBytes, writeBufferBytes)
  // A flush must fit in `diskLowBytes`, or it could stall. It can need four times
  // `unflushedBytesMax`: a follower buffers up to twice that, and writing doubles it again.
  // Dividing by 5 leaves a margin.
  const unflushedBytesMax = Math.floor((diskLowBytes - flushOverheadBytes) / 5)
  return {
    ...limits,
    diskLowBytes,
    diskFullBytes: Math.min(limits.diskFullBytes, Math.floor(diskLowBytes / 4)),
    diskReserveBytes: share(32, limits.diskReserveBytes),
    logBytesMax,
    segmentBytes: share(64, limits.segmentBytes),
    valueFileBytes: share(64, limits.valueFileBytes),
    uncommittedBytesMax: Math.min(limits.uncommittedBytesMax, Math.floor(logBytesMax / 8)),
    flushBytes: share(512, limits.flushBytes),
    writeBufferBytes,
    flushOverheadBytes,
    unflushedBytesMax: Math.min(limits.unflushedBytesMax, unflushedBytesMax)
  }
}

/** A process with at least this much memory uses the default limits, except for open tables. */
const MEMORY_BYTES_AMPLE = 2048 * MIB
/** The memory for code, thread stacks and the caches that have a fixed size. */
const MEMORY_BYTES_FIXED = 256 * MIB
const MEMORY_FACTOR_MIN = 1 / 8
/** LevelDB's default. It holds two write buffers during a compaction. */
const WRITE_BUFFER_BYTES_MIN = 4 * MIB
/** The index and filter of an open table take 60 KiB for references, and 250 for index entries. */
const OPEN_TABLE_BYTES = 100 * 1024
/** LevelDB maps this many tables, so that the system can take their memory back. */
const OPEN_TABLES_MIN = 1_000

/** Open tables may take an eighth of the memory. */
function openTablesFor(memoryBytes: number): number {
  const count = Math.floor(memoryBytes / 8 / OPEN_TABLE_BYTES)
  return Math.max(OPEN_TABLES_MIN, Math.min(NODE_LIMITS.openTablesMax, count))
}

/**
 * Lowers the limits on unflushed changes, requests and replies for a process with little memory.
 * Unflushed changes need several times their size, because LevelDB copies each flush twice while
 * new changes accumulate.
 */
export function limitsForMemory(memoryBytes: number): NodeLimits {
  const tables = {
    openTablesMax: openTablesFor(memoryBytes),
    tableIndexBytes: Math.min(NODE_LIMITS.tableIndexBytes, Math.floor(memoryBytes / 8))
  }
  if (memoryBytes >= MEMORY_BYTES_AMPLE) return { ...NODE_LIMITS, ...tables }
  const factor = (memoryBytes - MEMORY_BYTES_FIXED) / (MEMORY_BYTES_AMPLE - MEMORY_BYTES_FIXED)
  const scale = (bytes: number): number => Math.floor(bytes * Math.max(factor, MEMORY_FACTOR_MIN))
  const { unflushedBytesMax, inputBytesMax, outputBytesMax, redisReplyBytesMax } = NODE_LIMITS
  const { recentBytesMax, nodeRecentBytesMax } = NODE_LIMITS
  return {
    ...NODE_LIMITS,
    unflushedBytesMax: scale(unflushedBytesMax),
    rowMemoryBytesMax: scale(NODE_LIMITS.rowMemoryBytesMax),
    admittedBytesMax: scale(NODE_LIMITS.admittedBytesMax),
    queuedWriteBytesMax: Math.min(NODE_LIMITS.queuedWriteBytesMax, 2 * scale(inputBytesMax)),
    inputBytesMax: scale(inputBytesMax),
    outputBytesMax: scale(outputBytesMax),
    redisReplyBytesMax: scale(redisReplyBytesMax),
    writeBufferBytes: Math.max(WRITE_BUFFER_BYTES_MIN, scale(NODE_LIMITS.writeBufferBytes)),
    ...tables,
    locationCacheBytes: scale(NODE_LIMITS.locationCacheBytes),
    directoryBytes: scale(NODE_LIMITS.directoryBytes),
    nodeRecentBytesMax: Math.max(recentBytesMax, scale(nodeRecentBytesMax)),
    redisThreadsMax: Math.max(1, scale(NODE_LIMITS.redisThreadsMax))
  }
}

export const NODE_DEFAULTS = {
  data: './keymesh-data',
  listen: ['/ip4/127.0.0.1/tcp/7101'],
  http: '127.0.0.1:8101',
  expect: 1,
  partitions: 64,
  replicas: SETTINGS.replicas.default,
  slowMs: 1_000
} as const

/** The memory for cached log entries, shared by all groups. */
const TAILS_BYTES_MAX = 64 * MIB
const TAIL_BYTES_MIN = 16 * 1024

export function limitsPerGroup(partitions: number, limits: NodeLimits): NodeLimits {
  const share = Math.max(TAIL_BYTES_MIN, Math.floor(TAILS_BYTES_MAX / partitions))
  return { ...limits, tailBytesMax: Math.min(limits.tailBytesMax, share) }
}
