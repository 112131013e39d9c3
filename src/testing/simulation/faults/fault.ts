import type { Random } from '../../../base/platform/random.ts'
import type { SimulatedCluster } from '../cluster.ts'
import type { SimulatedNode } from '../node.ts'

/** A range of durations in virtual milliseconds. */
export type DurationRange = readonly [shortest: number, longest: number]

export interface FaultContext {
  readonly cluster: SimulatedCluster
  readonly random: Random
  /** Runs `undo` after a random duration, or earlier when fault injection stops. */
  later(duration: DurationRange, label: string, undo: () => void): void
}

export function pick<T>(random: Random, from: readonly T[]): T {
  return from[random.below(from.length)] as T
}

export function between(random: Random, [shortest, longest]: DurationRange): number {
  return shortest + random.below(Math.max(1, longest - shortest))
}

export function shuffled<T>(random: Random, from: readonly T[]): T[] {
  const out = [...from]
  for (let i = out.length - 1; i > 0; i--) {
    const j = random.below(i + 1)
    const swapped = out[i] as T
    out[i] = out[j] as T
    out[j] = swapped
  }
  return out
}

/**
 * The sets of intact nodes that fail together with `node`, in random order: its zone, its machine,
 * the node with one other, and the node alone.
 */
export function failuresWith(
  { intactNodes }: SimulatedCluster,
  random: Random,
  node: SimulatedNode
): readonly (readonly SimulatedNode[])[] {
  const other = pick(random, intactNodes)
  const isInZone = ({ zone }: SimulatedNode): boolean => zone !== '' && zone === node.zone
  const sets = [
    intactNodes.filter(isInZone),
    intactNodes.filter(({ machine }) => machine === node.machine),
    intactNodes.filter((one) => one === node || one === other)
  ]
  return shuffled(random, [[node], ...sets.filter(({ length }) => length > 1)])
}
