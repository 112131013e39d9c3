import type { Random } from '../../../src/base/platform/random.ts'
import { pick, shuffled } from '../../../src/testing/simulation/draws.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'

/** A range of durations in virtual milliseconds. */
export type DurationRange = readonly [shortest: number, longest: number]

export interface FaultContext {
  readonly cluster: SimulatedCluster
  readonly random: Random
  /** Runs `undo` after a random duration, or earlier when fault injection stops. */
  later(duration: DurationRange, label: string, undo: () => void): void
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

/** One of the items, all of them, or any other subset that is not empty. */
export function drawSubset<T>(random: Random, items: readonly T[]): readonly T[] {
  const one = pick(random, items)
  const percent = pick(random, [0, 50, 100])
  return items.filter((item) => item === one || random.below(100) < percent)
}
