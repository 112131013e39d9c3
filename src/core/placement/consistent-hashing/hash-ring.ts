import { assert } from '../../../base/platform/assert.ts'
import { indexOfFirst } from '../../../base/platform/binary-search.ts'
import { utf8 } from '../../../base/protocol/bytes.ts'
import { hash64 } from '../../../base/protocol/keys/partitioning.ts'

const POINTS_PER_WEIGHT = 128
/** Bounds the time to build a ring. The planner gives a heavier node its share regardless. */
const NODE_POINTS_MAX = 1_024
/** The node limit. Each ring point is one sortable number: position * OWNERS_MAX + node index. */
const OWNERS_MAX = 2 ** 14

/**
 * A consistent-hashing ring. A node's points depend only on its id and weight, so adding or
 * removing a node never changes the order of the others.
 */
export class HashRing {
  readonly #points: Float64Array
  readonly #nodeCount: number

  /** Weights must be positive. */
  constructor(nodes: readonly { readonly id: string; readonly weight?: number | undefined }[]) {
    assert(
      nodes.length <= OWNERS_MAX,
      `the ring has ${nodes.length} nodes; the maximum is ${OWNERS_MAX}`
    )
    const points: number[] = []
    for (const [owner, { id, weight = 1 }] of nodes.entries()) {
      const [high, low] = hashHalves(id)
      const count = Math.min(NODE_POINTS_MAX, Math.max(1, Math.round(weight * POINTS_PER_WEIGHT)))
      for (let i = 0; i < count; i++) points.push(position(high, low, i) * OWNERS_MAX + owner)
    }
    this.#points = Float64Array.from(points).sort()
    this.#nodeCount = nodes.length
  }

  /** Returns the indexes of up to `limit` distinct nodes, clockwise from the hash of `name`. */
  walk(name: string, limit: number): readonly number[] {
    const points = this.#points
    const found: number[] = []
    const [high, low] = hashHalves(name)
    let at = this.#lowerBound(position(high, low, 0) * OWNERS_MAX)
    // Every node has a point, so this takes at most one turn.
    while (found.length < Math.min(limit, this.#nodeCount)) {
      if (at === points.length) at = 0
      const owner = (points[at++] as number) % OWNERS_MAX
      if (!found.includes(owner)) found.push(owner)
    }
    return found
  }

  #lowerBound(point: number): number {
    return indexOfFirst(this.#points, (other) => other >= point)
  }
}

/** Sorts nodes by their first point on the ring. */
export function inRingOrder<Node extends { readonly id: string }>(
  nodes: readonly Node[]
): readonly Node[] {
  return nodes
    .map((node) => ({ node, at: position(...hashHalves(node.id), 0) }))
    .sort((a, b) => a.at - b.at || (a.node.id < b.node.id ? -1 : 1))
    .map(({ node }) => node)
}

function hashHalves(name: string): readonly [number, number] {
  const hash = hash64(utf8(name))
  return [Number(hash >> 32n) | 0, Number(hash & 0xffff_ffffn) | 0]
}

/** Derives a name's i-th 39-bit ring position from its hash, ten times faster than rehashing. */
function position(high: number, low: number, i: number): number {
  const first = mix(high ^ Math.imul(i + 1, 0x9e3779b1))
  const second = mix(low ^ first)
  return (first >>> 0) * 128 + (second >>> 25)
}

/** MurmurHash3's finaliser. */
function mix(value: number): number {
  let h = value
  h = Math.imul(h ^ (h >>> 16), 0x85ebca6b)
  h = Math.imul(h ^ (h >>> 13), 0xc2b2ae35)
  return h ^ (h >>> 16)
}
