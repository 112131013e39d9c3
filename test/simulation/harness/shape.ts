import type { Random } from '../../../src/base/platform/random.ts'
import type { NodeLimits } from '../../../src/core/runtime/limits.ts'
import type { FormationOptions } from '../../../src/core/runtime/ports.ts'
import type { StateLimits } from '../../../src/core/state/state-limits.ts'
import type { PlacementName } from '../../../src/testing/simulation/cluster-nodes.ts'
import { pick } from '../../../src/testing/simulation/draws.ts'
import { SMALL_LOG_LIMITS } from '../faults/small-disks.ts'

/** The cluster of one seed. */
export interface Shape {
  readonly nodes: number
  /** How many of `nodes` are not started at first. */
  readonly spares: number
  /** Unset if each node is a failure domain of its own. */
  readonly zones?: number
  readonly machines?: number
  readonly replicas: number
  readonly partitions: number
  /** The least number of logs at the start. */
  readonly logs: number
  readonly changesLogs: boolean
  readonly placement: PlacementName
  readonly changesPlacement: boolean
  readonly clients: number
  readonly limits: Partial<NodeLimits>
  readonly stateLimits: Partial<StateLimits>
  /** Tiny limits make a small load rotate logs, fill windows and split snapshots into chunks. */
  readonly isTiny: boolean
  /** Undefined if the membership is fixed. */
  readonly moves: FormationOptions['moves']
  /** The lowest replication factor that a fault may set. */
  readonly replicasMin: number
}

/** The default timeout of a two-phase commit step. */
export const DEFAULT_STEP_MS = 4_000
const MOVING_PARTITIONS_MAX = 8

type Weights = readonly (readonly [drawn: number, share: number])[]

const NODES: Weights = [
  [3, 10],
  [5, 5],
  [7, 1]
]
/** Values above the number of nodes are skipped. */
const REPLICAS: Weights = [
  [1, 2],
  [3, 10],
  [5, 4]
]
/** Small clusters are more likely because they are faster to simulate. */
const PARTITIONS: Weights = [
  [1, 8],
  [2, 8],
  [4, 7],
  [8, 5],
  [16, 2],
  [32, 1],
  [64, 1]
]

const PLACEMENTS: readonly PlacementName[] = ['sets', 'sets', 'spares', 'partitions', 'partitions']

/** A given `placement` holds for the whole run. */
export function drawShape(random: Random, placement?: PlacementName): Shape {
  const nodes = drawWeighted(random, NODES)
  const possible = REPLICAS.filter(([replicas]) => replicas <= nodes)
  const isTiny = random.below(2) === 0
  // Faster ticks give more elections per run.
  const elections = random.below(4) === 0 ? { tickMs: 25 } : {}
  const timing =
    random.below(2) === 0 ? { ...elections, ...drawTransactionTimeouts(random) } : elections
  const scrubs = drawScrubs(random.fork('scrubs'))
  const memory = drawMemory(random.fork('memory'))
  // With tiny limits, snapshots of the sessions on such disks would take minutes.
  const disks = !isTiny && random.fork('disks').below(2) === 0 ? SMALL_LOG_LIMITS : {}
  const shape = {
    nodes,
    spares: 0,
    replicas: drawWeighted(random, possible),
    partitions: drawWeighted(random, PARTITIONS),
    logs: 1,
    changesLogs: false,
    placement: placement ?? pick(random.fork('placement'), PLACEMENTS),
    changesPlacement: placement === undefined,
    clients: 2 + random.below(4),
    // A low limit makes transactions queue.
    nodeWeightMax: 1 + random.fork('turns').below(4),
    limits: { ...timing, ...scrubs, ...memory, ...disks, ...(isTiny && drawTiny(random)) },
    stateLimits: isTiny && random.below(2) === 0 ? drawSessions(random) : {},
    isTiny,
    moves: undefined
  }
  const fixed = { ...shape, replicasMin: shape.replicas }
  const drawn = random.below(2) === 0 ? fixed : drawElastic(random, fixed)
  return drawLogs(random, drawn.nodes > 3 ? { ...drawn, ...drawDomains(random) } : drawn)
}

/**
 * With tiny limits most rows count as large, so every operation then exceeds this limit. Otherwise
 * only blocks of the history and a few values do.
 */
function drawMemory(random: Random): Partial<NodeLimits> {
  return random.below(4) === 0 ? {} : { rowMemoryBytesMax: random.below(2) * random.below(4_096) }
}

/** A run with scrubs ends with damage on all nodes. */
function drawScrubs(random: Random): Partial<NodeLimits> {
  return random.below(2) === 0 ? {} : { scrubMs: 3_000 + random.below(7_000) }
}

/** Few logs commit most transactions in one entry, and many logs in two phases. */
function drawLogs(random: Random, shape: Shape): Shape {
  const { partitions, limits } = shape
  const logs = [1, 1 + random.below(partitions), partitions, partitions][random.below(4)] as number
  const sizes = random.below(8) === 0 ? { sharedKeysMax: 20 + random.below(100) } : {}
  return { ...shape, logs, changesLogs: random.below(2) === 0, limits: { ...limits, ...sizes } }
}

function drawDomains(random: Random): Pick<Shape, 'zones' | 'machines'> {
  const domains = [
    {},
    {},
    {},
    { zones: 3 },
    { zones: 3 },
    { zones: 2 },
    { machines: 3 },
    { zones: 3, machines: 4 }
  ]
  return domains[random.below(domains.length)] ?? {}
}

/** The few keys of a run are uneven and grow. Counted as gigabytes, they make partitions move. */
function drawBalancing(random: Random): Partial<NodeLimits> {
  return random.below(2) === 0
    ? {}
    : { sizeFactor: 2 ** 20, balanceAfterMs: 500 + random.below(2_000) }
}

/** Some clusters start with one node. Partitions are limited because moves are slow. */
function drawElastic(random: Random, shape: Shape): Shape {
  const initialNodes = random.below(6) === 0 ? 1 : Math.min(5, shape.nodes)
  const spares = 1 + random.below(3) + (initialNodes === 1 ? 2 : 0)
  return {
    ...shape,
    nodes: initialNodes + spares,
    spares,
    replicas: Math.max(3, shape.replicas),
    limits: { ...shape.limits, ...drawBalancing(random.fork('balancing')) },
    replicasMin: random.below(3) === 0 ? 1 : 3,
    partitions: Math.min(MOVING_PARTITIONS_MAX, shape.partitions),
    moves: { replaceAfterMs: 1_500 + random.below(8_000), movesMax: 1 + random.below(8) }
  }
}

/** Short timeouts make waiters abort running transactions, and delete records early. */
function drawTransactionTimeouts(random: Random): Partial<NodeLimits> {
  return {
    waitedForMsMax: 1 + random.below(2) * random.below(300),
    partAgeMsMax: 10 + random.below(500),
    forgetMs: random.below(100),
    // In half of the runs, shorter than an election.
    stepMsMax: random.below(2) === 0 ? 4_000 : 20 + random.below(400)
  }
}

/** Low limits evict sessions after a short idle time. */
function drawSessions(random: Random): Partial<StateLimits> {
  return {
    sessionsMax: 3 + random.below(8),
    indexWindow: 20 + random.below(500),
    unusedMsMin: 50 + random.below(1_000)
  }
}

function drawTiny(random: Random): Partial<NodeLimits> {
  return {
    segmentBytes: 4_096,
    flushMs: 100 + random.below(2_000),
    flushBytes: 2_048,
    keyFilterMisses: 8,
    directoryBytes: 2_048,
    logEntriesKept: random.below(2) === 0 ? 0 : random.below(50),
    tailBytesMax: 512,
    busyEntriesPerTick: 1,
    busyPercent: 0,
    uncommittedBytesMax: random.below(2) === 0 ? 16_384 : 1_024 + random.below(4_096),
    appendBytesMax: 256,
    inflightAppendsMax: 3,
    snapshotWindowBytes: 256,
    snapshotChunkBytes: 1 + random.below(200),
    snapshotPageEntries: 1 + random.below(5),
    logBytesMax: 16_384 + random.below(50_000),
    logAgeMsMax: 3_000,
    recentChangesMax: 1 + random.below(60),
    recentBytesMax: 900 + random.below(36_000),
    nodeRecentBytesMax: 2_000 + random.below(50_000),
    recentWriteBytesMax: 100 * 2 ** random.fork('recent writes').below(12),
    largeValueBytes: 12 + random.below(40),
    mediumValueBytes: 12 + random.below(20),
    locationCacheBytes: random.below(4_096),
    valueFileBytes: 1_024 + random.below(8_192)
  }
}

function drawWeighted(random: Random, weights: Weights): number {
  let left = random.below(weights.reduce((sum, [, weight]) => sum + weight, 0))
  for (const [value, weight] of weights) {
    left -= weight
    if (left < 0) return value
  }
  throw new RangeError('the list of weights is empty')
}

/** Returns the properties for the summary. `gone` counts absent nodes, `lost` damaged disks. */
export function factsOf(
  shape: Shape,
  { gone, lost }: { readonly gone: number; readonly lost: number }
): Readonly<Record<string, string>> {
  const { nodes, spares, zones, machines, replicas, partitions } = shape
  const { placement, logs, changesLogs, isTiny, moves } = shape
  return {
    nodes: String(nodes - spares),
    members: moves === undefined ? 'fixed' : 'changing',
    zones: String(zones ?? 'none'),
    machines: String(machines ?? 'one per node'),
    replicas: String(replicas),
    partitions: String(partitions),
    placement,
    logs: changesLogs ? 'changing' : logs === partitions ? 'one per partition' : 'shared',
    limits: isTiny ? 'tiny' : shape.limits.diskLowBytes === undefined ? 'plain' : 'small disks',
    'absent nodes': String(gone),
    'lost disks': String(lost)
  }
}

/** With short step timeouts or very few sessions, transactions may never get a known outcome. */
export function hasDefaultLimits({ limits, stateLimits }: Shape): boolean {
  const stepMs = limits.stepMsMax ?? DEFAULT_STEP_MS
  return stepMs >= DEFAULT_STEP_MS && stateLimits.sessionsMax === undefined
}
