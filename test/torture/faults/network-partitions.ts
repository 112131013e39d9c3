import { setTimeout as wait } from 'node:timers/promises'
import { CALLERS } from '../../../cluster/network.ts'
import type { Random } from '../../../src/base/platform/random.ts'
import { pick, shuffled } from '../../../src/testing/simulation/draws.ts'
import type { TortureCluster } from '../cluster.ts'
import {
  ALWAYS_SUPPORTED,
  type Fault,
  type FaultContext,
  findBusiestNode,
  randomDuration
} from './fault.ts'

/** Pairs of sender and receiver whose traffic is blocked. */
type BlockedLinks = readonly (readonly [from: number, to: number])[]

const BLOCK_MS_MAX = 15_000

/** Isolates one node or the largest possible minority. */
export const isolate: Fault = {
  name: 'cut',
  skipReason: ALWAYS_SUPPORTED,
  inject: async (context) => {
    const { cluster, random } = context
    const all = shuffled(random, cluster.all)
    const alone =
      random.below(3) === 0 ? all.slice(0, all.length >> 1) : [await findBusiestNode(cluster)]
    const others = all.filter((node) => !alone.includes(node))
    const callers = random.below(2) === 0 ? [] : [CALLERS]
    await blockLinks(context, `isolate ${alone}`, between(alone, [...others, ...callers]))
    return []
  }
}

/** Blocks either the outgoing or the incoming traffic of one node. */
export const oneWay: Fault = {
  name: 'one-way',
  skipReason: ALWAYS_SUPPORTED,
  inject: async (context) => {
    const { cluster, random } = context
    const victim =
      random.below(3) === 0 ? pick(random, cluster.all) : await findBusiestNode(cluster)
    const others = cluster.all.filter((node) => node !== victim)
    const some = random.below(3) === 0 ? [pick(random, others)] : others
    const isInbound = random.below(2) === 0
    const links = some.map(
      (other) => (isInbound ? [other, victim] : [victim, other]) as [number, number]
    )
    await blockLinks(
      context,
      `node ${victim} cannot ${isInbound ? 'receive from' : 'send to'} ${some}`,
      links
    )
    return []
  }
}

/** Lets each node send only to its successor, or disconnects a single pair. */
export const ring: Fault = {
  name: 'ring',
  skipReason: ALWAYS_SUPPORTED,
  inject: async (context) => {
    const { cluster, random } = context
    const all = shuffled(random, cluster.all)
    if (random.below(2) === 0) {
      const [a = 0, b = 1] = all
      await blockLinks(context, `disconnect ${a} and ${b}`, between([a], [b]))
      return []
    }
    const next = (i: number): number => all[(i + 1) % all.length] as number
    const links = all.flatMap((from, i) =>
      all.filter((to) => to !== from && to !== next(i)).map((to) => [from, to] as const)
    )
    await blockLinks(context, `each of ${all} reaches only the next`, links)
    return []
  }
}

/** Creates and heals random network partitions in quick succession. */
export const flap: Fault = {
  name: 'flap',
  skipReason: ALWAYS_SUPPORTED,
  inject: async (context) => {
    const { cluster, random, log } = context
    const { network } = cluster.options
    const times = 4 + random.below(8)
    log(`partition and heal the network ${times} times`)
    for (let left = times; left > 0; left--) {
      for (const [from, to] of randomLinks(cluster, random)) network.block(from, to)
      await wait(randomDuration(context, 100, 3_000))
      network.heal()
      await wait(randomDuration(context, 20, 1_000))
    }
    return []
  }
}

/** Resets connections, possibly in the middle of a message. */
export const reset: Fault = {
  name: 'reset',
  skipReason: ({ options }) =>
    options.network.kind === 'proxies'
      ? undefined
      : 'resetting connections requires --network proxies',
  inject: async (context) => {
    const { cluster, random, log } = context
    const times = 3 + random.below(10)
    log(`reset all connections ${times} times`)
    for (let left = times; left > 0; left--) {
      cluster.options.network.reset()
      await wait(randomDuration(context, 20, 2_000))
    }
    return []
  }
}

function randomLinks(cluster: TortureCluster, random: Random): BlockedLinks {
  const pairs = cluster.all.flatMap((from) => cluster.all.map((to) => [from, to] as const))
  const links = pairs.filter(([from, to]) => from !== to && random.below(2) === 0)
  return links.length > 0 ? links : between([0], [1])
}

function between(some: readonly number[], others: readonly number[]): BlockedLinks {
  return some.flatMap((a) => others.flatMap((b) => [[a, b] as const, [b, a] as const]))
}

async function blockLinks(
  context: FaultContext,
  message: string,
  links: BlockedLinks
): Promise<void> {
  const { cluster, log } = context
  const ms = randomDuration(context, 200, BLOCK_MS_MAX)
  log(`${message} for ${ms} ms`)
  for (const [from, to] of links) cluster.options.network.block(from, to)
  await wait(ms)
  cluster.options.network.heal()
}
