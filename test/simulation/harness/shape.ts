import type { Random } from '../../../src/platform/random.ts'
import type { FormationOptions } from '../../../src/server/cluster/membership.ts'
import type { NodeLimits } from '../../../src/server/limits.ts'
import type { StateLimits } from '../../../src/state/state-machine.ts'

/** The cluster of one seed. */
export interface Shape {
  readonly nodes: number
  /** Of them, machines that are started later, if at all. */
  readonly spares: number
  readonly replicas: number
  readonly partitions: number
  readonly clients: number
  readonly limits: Partial<NodeLimits>
  readonly stateLimits: Partial<StateLimits>
  /** So small that little work makes logs turn, windows fill and snapshots have many chunks. */
  readonly isTiny: boolean
  /** Nodes come and go, and are soon given up; undefined: they stay what they are. */
  readonly moves: FormationOptions['moves']
  /** Nobody asks for fewer. */
  readonly replicasMin: number
}

const MOVING_PARTITIONS_MAX = 8

/** Per case of a seed: how often it is drawn, in shares of the sum. */
type Weights = readonly (readonly [drawn: number, share: number])[]

const NODES: Weights = [
  [3, 10],
  [5, 5],
  [7, 1]
]
/** As far as there are nodes for them. */
const REPLICAS: Weights = [
  [1, 2],
  [3, 10],
  [5, 4]
]
/** Most clusters are small, so that there can be many of them. */
const PARTITIONS: Weights = [
  [1, 8],
  [2, 8],
  [4, 7],
  [8, 5],
  [16, 2],
  [32, 1],
  [64, 1]
]

export function drawShape(random: Random): Shape {
  const nodes = drawWeighted(random, NODES)
  const possible = REPLICAS.filter(([replicas]) => replicas <= nodes)
  const isTiny = random.below(2) === 0
  // Elections of a tenth of a second: more terms in the same time.
  const elections = random.below(4) === 0 ? { tickMs: 25, syncStallMs: 250 } : {}
  const timing =
    random.below(2) === 0 ? { ...elections, ...drawTransactionTimeouts(random) } : elections
  const shape = {
    nodes,
    spares: 0,
    replicas: drawWeighted(random, possible),
    partitions: drawWeighted(random, PARTITIONS),
    clients: 2 + random.below(4),
    limits: isTiny ? { ...timing, ...drawTiny(random) } : timing,
    stateLimits: isTiny && random.below(2) === 0 ? drawSessions(random) : {},
    isTiny,
    moves: undefined
  }
  const fixed = { ...shape, replicasMin: shape.replicas }
  return random.below(2) === 0 ? fixed : drawElastic(random, fixed)
}

/** Some begin as a single node. What moves costs time: there are fewer partitions than else. */
function drawElastic(random: Random, shape: Shape): Shape {
  const initialNodes = random.below(6) === 0 ? 1 : Math.min(5, shape.nodes)
  const spares = 1 + random.below(3) + (initialNodes === 1 ? 2 : 0)
  return {
    ...shape,
    nodes: initialNodes + spares,
    spares,
    replicas: Math.max(3, shape.replicas),
    replicasMin: random.below(3) === 0 ? 1 : 3,
    partitions: Math.min(MOVING_PARTITIONS_MAX, shape.partitions),
    moves: { replaceAfterMs: 1_500 + random.below(8_000), movesMax: 1 + random.below(8) }
  }
}

/** Those who wait for transactions end them while they run, and what is over is soon forgotten. */
function drawTransactionTimeouts(random: Random): Partial<NodeLimits> {
  return {
    waitedForMsMax: 1 + random.below(2) * random.below(300),
    partAgeMsMax: 10 + random.below(500),
    forgetMs: random.below(100),
    // Shorter than what a group needs to find a leader, in half of them.
    stepMsMax: random.below(2) === 0 ? 4_000 : 20 + random.below(400)
  }
}

/** Those who are quiet for a moment lose their sessions, and come back with new numbers. */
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
    logEntriesKept: random.below(2) === 0 ? 0 : random.below(50),
    tailBytesMax: 512,
    uncommittedBytesMax: random.below(2) === 0 ? 16_384 : 1_024 + random.below(4_096),
    appendBytesMax: 256,
    inflightAppendsMax: 3,
    snapshotWindowBytes: 256,
    snapshotChunkBytes: 1 + random.below(200),
    snapshotPageEntries: 1 + random.below(5),
    logBytesMax: 16_384 + random.below(50_000),
    historyChangesMax: 1 + random.below(60),
    historyBytesMax: 900 + random.below(36_000),
    nodeHistoryBytesMax: 2_000 + random.below(50_000)
  }
}

function drawWeighted(random: Random, weights: Weights): number {
  let left = random.below(weights.reduce((sum, [, weight]) => sum + weight, 0))
  for (const [value, weight] of weights) {
    left -= weight
    if (left < 0) return value
  }
  throw new RangeError('no shares')
}

/** What a summary tells of it; `gone`: nodes that were missing for good in the end. */
export function factsOf(
  { nodes, spares, replicas, partitions, isTiny, moves }: Shape,
  { gone, lost }: { readonly gone: number; readonly lost: number }
): Readonly<Record<string, string>> {
  return {
    nodes: String(nodes - spares),
    members: moves === undefined ? 'fixed' : 'changing',
    replicas: String(replicas),
    partitions: String(partitions),
    limits: isTiny ? 'tiny' : 'plain',
    'gone for good': String(gone),
    'lost disks': String(lost)
  }
}
