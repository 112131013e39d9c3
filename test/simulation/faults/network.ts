import { unreachable } from '../../../src/base/platform/assert.ts'
import type { Random } from '../../../src/base/platform/random.ts'
import { between, pick, shuffled } from '../../../src/testing/simulation/draws.ts'
import type { LinkShape } from '../../../src/testing/simulation/network-bottleneck.ts'
import { DISTRIBUTIONS } from '../../../src/testing/simulation/network-knobs.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { newestMap } from '../invariants/placement.ts'
import type { DurationRange, FaultContext } from './fault.ts'

export const NETWORK_FAULTS = [
  'cut',
  'cut-one-way',
  'isolate',
  'ring',
  'flap',
  'clog',
  'swizzle',
  'slow-link',
  'regions',
  'reset',
  'reset-midway'
] as const
export type NetworkFault = (typeof NETWORK_FAULTS)[number]

const DURATIONS: Readonly<Record<NetworkFault, DurationRange>> = {
  cut: [200, 6_000],
  'cut-one-way': [200, 6_000],
  isolate: [200, 6_000],
  ring: [500, 6_000],
  flap: [20, 400],
  clog: [50, 2_000],
  swizzle: [100, 3_000],
  'slow-link': [500, 5_000],
  regions: [1_000, 10_000],
  reset: [0, 0],
  'reset-midway': [0, 0]
}
const FLAPS_MAX = 8
const SLOWNESS_MAX = 50

export function drawKnobs({ cluster, random }: FaultContext): void {
  const { knobs } = cluster.network
  const share = (most: number): number =>
    random.below(2) === 0 ? 0 : (random.below(1_000) / 1_000) * most
  knobs.loss = share(0.3)
  knobs.duplicate = share(0.5)
  knobs.reorder = share(0.3)
  knobs.replay = random.below(4) === 0 ? share(random.below(2) === 0 ? 0.05 : 0.3) : 0
  const slowest = 1 + random.below(random.below(4) === 0 ? 60 : 8)
  knobs.latencyMs = [0.05, slowest]
  knobs.distribution = pick(random, DISTRIBUTIONS)
}

/** A round trip of up to 600 ms, and 0.5 to 10 Mbit/s. */
export function drawLinkShape(random: Random): LinkShape {
  return {
    delayMs: pick(random, [1, 100, 300]),
    bytesPerMs: pick(random, [64, 125, 1_250]),
    bufferBytes: pick(random, [16, 256, 4_096]) * 1024
  }
}

export function injectNetworkFault(context: FaultContext, fault: NetworkFault): void {
  const { cluster, random } = context
  const { network } = cluster
  const [a, b] = shuffled(random, cluster.nodes)
  if (a === undefined || b === undefined) return
  switch (fault) {
    case 'cut':
    case 'cut-one-way': {
      const [here, there] = split(context)
      const ways = fault === 'cut' ? 'both' : 'one'
      context.later(DURATIONS[fault], fault, network.partition(here, there, ways))
      return
    }
    case 'isolate':
      isolate(context)
      return
    case 'ring':
      ring(context)
      return
    case 'flap':
      flap(context, a.name, b.name, 1 + random.below(FLAPS_MAX))
      return
    case 'clog':
      network.clog(a.name, b.name, between(random, DURATIONS.clog))
      return
    case 'swizzle':
      swizzle(context)
      return
    case 'slow-link': {
      const times = 2 + random.below(SLOWNESS_MAX)
      context.later(DURATIONS[fault], fault, network.slow(a.name, b.name, times))
      return
    }
    case 'regions':
      context.later(
        DURATIONS[fault],
        fault,
        network.shape(...split(context), drawLinkShape(random))
      )
      return
    case 'reset':
    case 'reset-midway':
      network.reset(a.name, b.name, fault === 'reset-midway')
      return
    default:
      unreachable(fault)
  }
}

/**
 * Cuts links between nodes for good. One member that stays in the cluster keeps all its links.
 */
export function breakLinks(cluster: SimulatedCluster, random: Random): void {
  const { intactNodes, network, sim } = cluster
  const { nodes = [] } = newestMap(cluster) ?? {}
  const order = shuffled(random, intactNodes)
  const names = order.map(({ name }) => name)
  const relay = order.find(
    ({ name, removalRequests }) =>
      removalRequests === 0 &&
      nodes.some(({ id, state }) => id === name && !state.startsWith('remov'))
  )?.name
  if (relay === undefined) return
  const others = names.filter((name) => name !== relay)
  const pairs = others.flatMap((a, i) => others.slice(i + 1).map((b) => [a, b] as const))
  // A node that has never joined knows only its seeds.
  const isOnlyWayIn = (name: string, seed: string): boolean =>
    seed === cluster.nodes[0]?.name && !nodes.some(({ id }) => id === name)
  for (const [a, b] of shuffled(random, pairs).slice(0, 1 + random.below(pairs.length || 1))) {
    if (isOnlyWayIn(a, b) || isOnlyWayIn(b, a)) continue
    sim.trace(`no link between ${a} and ${b}`)
    network.partition([a], [b], random.below(4) === 0 ? 'one' : 'both')
    if (random.below(2) === 0) network.reset(a, b)
  }
}

function split({ cluster, random }: FaultContext): [string[], string[]] {
  const { nodes, clients } = cluster
  const here: string[] = []
  const there: string[] = []
  for (const { name } of [...nodes, ...clients]) (random.below(2) === 0 ? here : there).push(name)
  return [here, there]
}

/** Isolates one node, preferably a leader, from its peers. Clients still reach the node. */
function isolate(context: FaultContext): void {
  const { cluster, random } = context
  const leads = cluster.nodes.filter(({ server }) => {
    for (const replica of server?.nodeReplicas.replicas() ?? []) if (replica.isLeader) return true
    return false
  })
  const from = leads.length > 0 && random.below(4) > 0 ? leads : cluster.nodes
  const { name } = pick(random, from)
  const others = cluster.nodes.map((node) => node.name).filter((other) => other !== name)
  const { network } = cluster
  const ways = random.below(2) === 0 ? 'both' : 'one'
  const dropsInbound = random.below(2) === 0
  const heal = dropsInbound
    ? network.partition(others, [name], ways)
    : network.partition([name], others, ways)
  context.later(DURATIONS.isolate, 'isolate', heal)
}

/** Each node reaches only its neighbours. With five nodes, each sees a different majority. */
function ring(context: FaultContext): void {
  const { cluster, random } = context
  const circle = shuffled(random, cluster.nodes).map(({ name }) => name)
  const count = circle.length
  // A ring of three nodes is fully connected, so use a chain.
  const isChain = count < 4
  const heals: (() => void)[] = []
  for (let i = 0; i < count; i++) {
    for (let j = i + 1; j < count; j++) {
      const apart = isChain ? j - i : Math.min(j - i, count - (j - i))
      const [a, b] = [circle[i] as string, circle[j] as string]
      if (apart > 1) heals.push(cluster.network.partition([a], [b]))
    }
  }
  context.later(DURATIONS.ring, 'ring', () => {
    for (const heal of heals) heal()
  })
}

function flap(context: FaultContext, a: string, b: string, times: number): void {
  const heal = context.cluster.network.partition([a], [b])
  context.later(DURATIONS.flap, 'flap', () => {
    heal()
    if (times > 1)
      context.later(DURATIONS.flap, 'between flaps', () => flap(context, a, b, times - 1))
  })
}

/** Clogs the links of some nodes and unclogs them in random order (FoundationDB's swizzle). */
function swizzle({ cluster, random }: FaultContext): void {
  const { nodes, network } = cluster
  const some = shuffled(random, nodes).slice(0, 1 + random.below(nodes.length))
  for (const { name } of some) {
    const ms = between(random, DURATIONS.swizzle)
    for (const other of nodes) {
      if (other.name === name) continue
      network.clog(name, other.name, ms)
      network.clog(other.name, name, ms)
    }
  }
}
