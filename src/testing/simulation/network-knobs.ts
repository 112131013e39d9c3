import type { Random } from '../../base/platform/random.ts'

/** Network parameters. A change applies to the frames sent afterwards. */
export interface NetworkKnobs {
  /** Minimum and maximum one-way latency. */
  latencyMs: readonly [number, number]
  distribution: Distribution
  /** The probabilities, in [0, 1], that a frame is lost, duplicated or reordered. */
  loss: number
  duplicate: number
  reorder: number
  /** Probability that a frame is replayed seconds later, possibly after either side restarted. */
  replay: number
  reorderMs: number
  /** Whether the frames that a network partition blocks arrive after it, if their link survives. */
  retransmits: boolean
  /** Time until a link across a network partition breaks. */
  linkTimeoutMs: readonly [number, number]
  /** The range of delays with which a peer may see a killed process's link close. */
  lateCloseMs: readonly [number, number]
  dialTimeoutMs: number
  /** Limit of undelivered bytes per link, direction and channel. */
  queuedBytesMax: number
}

export const DEFAULT_KNOBS: NetworkKnobs = {
  latencyMs: [0.1, 1],
  distribution: 'even',
  loss: 0,
  duplicate: 0,
  reorder: 0,
  replay: 0,
  reorderMs: 20,
  retransmits: false,
  linkTimeoutMs: [3_000, 10_000],
  lateCloseMs: [50, 3_000],
  dialTimeoutMs: 3_000,
  queuedBytesMax: 16 * 1024 * 1024
}

/**
 * Latency distributions: `even` is uniform, `tail` is exponential, and `spikes` stays near the
 * minimum except for one frame in twenty, which takes the maximum.
 */
type Distribution = (typeof DISTRIBUTIONS)[number]

export const DISTRIBUTIONS = ['even', 'tail', 'spikes'] as const

/**
 * The `tail` distribution adds an exponential delay whose mean is the latency range divided by this
 * number.
 */
const TAIL_MEANS = 8
const SPIKE_ONE_IN = 20
const STEPS = 1_000_000

export function drawDelay(
  [shortest, longest]: readonly [number, number],
  distribution: Distribution,
  random: Random
): number {
  const share = random.below(STEPS) / STEPS
  const range = longest - shortest
  switch (distribution) {
    case 'even':
      return shortest + share * range
    case 'tail':
      return shortest + Math.min(1, -Math.log(1 - share) / TAIL_MEANS) * range
    case 'spikes':
      return share * SPIKE_ONE_IN < 1 ? longest : shortest + (share * range) / SPIKE_ONE_IN
  }
}
