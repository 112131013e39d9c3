import type { Random } from '../../../src/base/platform/random.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { CallOperation } from '../../../src/client/routing/calls/types.ts'
import { between, pick } from '../../../src/testing/simulation/draws.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { limitStoreAndLog } from './disk-space.ts'
import type { DurationRange, FaultContext } from './fault.ts'

const KIB = 1_024
/** The proportions of a real disk, so small that a few dozen writes use up the room. */
export const SMALL_DISK_LIMITS = {
  diskLowBytes: 256 * KIB,
  diskFullBytes: 64 * KIB,
  valueFileBytes: 32 * KIB,
  uncommittedBytesMax: 32 * KIB,
  flushBytes: 4 * KIB
} as const
/** The same proportions for a log that shares such a disk. */
export const SMALL_LOG_LIMITS = {
  ...SMALL_DISK_LIMITS,
  logBytesMax: 256 * KIB,
  segmentBytes: 32 * KIB
} as const

const { diskLowBytes: LOW_BYTES, diskFullBytes: FULL_BYTES } = SMALL_DISK_LIMITS
const SESSIONS = 40
const SESSION_BYTES = [600, 6_000] as const
const TTL_MS = 60_000
const TIMEOUT_MS = 1_500
const FILLED_AFTER_MS: DurationRange = [500, 2_000]
const LOAD_MS: DurationRange = [4_000, 9_000]
const PAUSE_MS: DurationRange = [50, 600]

const WRITES = ['renew', 'touch', 'delete', 'cleanup'] as const

/**
 * Stores sessions that are large enough for value files, and then leaves some or all nodes little
 * space while the callers go on. A disk is either low, or has no room for another replica.
 */
export function injectSmallDisks(context: FaultContext): void {
  const { cluster, random, later } = context
  const sizes = Array.from({ length: SESSIONS }, () => between(random, SESSION_BYTES))
  const send = (operation: CallOperation): void =>
    void pick(random, cluster.clients).call(operation, TIMEOUT_MS, () => {})
  for (const [i, bytes] of sizes.entries()) send(writeOf('renew', i, bytes, random))
  later(FILLED_AFTER_MS, 'sessions', () => {
    for (const [i, bytes] of sizes.entries())
      if (random.below(2) === 0) send(writeOf('touch', i, bytes, random))
    const nodes = random.below(3) > 0 ? cluster.nodes : [pick(random, cluster.nodes)]
    const isLow = !cluster.isElastic || random.below(2) === 0
    const free = isLow
      ? ([1.5 * FULL_BYTES, LOW_BYTES] as const)
      : ([LOW_BYTES, 1.25 * LOW_BYTES] as const)
    const restores = nodes.map((node) =>
      limitStoreAndLog(node, between(random, free) + promisedBytesOf(node))
    )
    // On a supported disk, no compaction exceeds the threshold of `full`.
    for (const { store } of nodes) store.compactionBytes = random.below(FULL_BYTES)
    const kinds = [pick(random, WRITES), ...WRITES.filter(() => random.below(2) === 0)]
    let isOver = false
    later(LOAD_MS, 'small disks', () => {
      isOver = true
      for (const restore of restores) restore()
      for (const { store } of nodes) store.compactionBytes = 0
    })
    const burst = (): void => {
      if (isOver) return
      for (const [i, bytes] of sizes.entries())
        if (random.below(2) === 0) send(writeOf(pick(random, kinds), i, bytes, random))
      later(PAUSE_MS, 'sessions', burst)
    }
    burst()
  })
}

/**
 * A flush checks the free space when it begins, and the log when it accepts an entry. On a slow
 * disk that may be long ago.
 */
function promisedBytesOf({ server, program }: SimulatedNode): number {
  if (server === undefined) return 0
  const { flusher, log } = server.services
  return (flusher.busy ? flusher.unflushedBytes : 0) + (program ? 0 : log.bufferedBytes)
}

function writeOf(
  kind: (typeof WRITES)[number],
  session: number,
  bytes: number,
  random: Random
): CallOperation {
  const key = utf8(`session${session}`)
  const put = { type: 'put', key, value: random.bytes(bytes), ttlMs: TTL_MS } as const
  if (kind === 'renew') return { kind: 'mutate', operation: put }
  if (kind === 'touch') return { kind: 'mutate', operation: { type: 'touch', key, ttlMs: TTL_MS } }
  if (kind === 'delete') return { kind: 'mutate', operation: { type: 'delete', key } }
  // A low disk accepts this although it adds data.
  const writes = [{ ...put, key: utf8(`note${random.below(2 * SESSIONS)}`) }]
  return { kind: 'transact', checks: [], writes, allowsLowDisk: true }
}
