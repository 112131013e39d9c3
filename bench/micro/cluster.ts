import { existsSync } from 'node:fs'
import process from 'node:process'
import { pathToFileURL } from 'node:url'
import { parseChoices, parseCommandLine, parseFlags, UserError } from '../../cluster/arguments.ts'
import { assert } from '../../src/base/platform/assert.ts'
import { utf8 } from '../../src/base/protocol/bytes.ts'
import { loadHash } from '../../src/base/protocol/partitioning.ts'
import type { CallOperation } from '../../src/client/routing/calls/types.ts'
import type { NodeServer } from '../../src/core/server/node.ts'
import { orderOf } from '../compare/measure.ts'
import { filled } from '../load/job.ts'
import { type Pair, randomPairs } from '../load/pairs.ts'
import { spread, whole } from '../rig/figures.ts'
import { count } from '../rig/flags.ts'
import { markdown } from '../rig/markdown.ts'

// `npm run bench -- micro:cluster`: compares whole clusters in one thread, without the kernel and
// libp2p. The clusters alternate in short rounds, so that other work on the machine slows all of
// them alike.

const HELP = `npm run bench -- micro:cluster [options]
  --clusters 8,64   numbers of partitions; 64@DIRECTORY runs the source of another checkout
  --loads put,txn   any of put, txn, tagged
  --logs 1          with more, transactions use two-phase commit
  --in-flight 64    concurrent calls
  --warm-rounds 30  rounds that are not measured
  --rounds 31`

const FLAGS = {
  clusters: { type: 'string', default: '8,64' },
  loads: { type: 'string', default: 'put,txn' },
  logs: { type: 'string', default: '1' },
  'in-flight': { type: 'string', default: '64' },
  'warm-rounds': { type: 'string', default: '30' },
  rounds: { type: 'string', default: '31' }
} as const

/** The calls that each caller makes in a round. */
const CALLS_PER_ROUND = { put: 24, txn: 8, tagged: 16 } as const
const NODES = ['node1', 'node2', 'node3']
const KEYS = 10_000
const VALUE = filled(100)

type Load = keyof typeof CALLS_PER_ROUND
type Cluster = Awaited<ReturnType<typeof startCluster>>
type Source = typeof import('../../src/testing/simulation/simulator.ts') &
  typeof import('../../src/testing/simulation/network.ts') &
  typeof import('../../src/testing/simulation/node.ts') &
  typeof import('../../src/testing/simulation/client.ts')

/** The cost of one call in a round. */
interface Cost {
  readonly micros: number
  readonly entries: number
}

const options = parseCommandLine((args) => {
  if (args.includes('--help')) return undefined
  const values = parseFlags(args, FLAGS, HELP)
  for (const title of values.clusters.split(',')) checkLayout(title.split('@')[1] ?? '.')
  return {
    clusters: values.clusters.split(','),
    loads: parseChoices<Load>('loads', values.loads, ['put', 'txn', 'tagged']),
    logs: count('logs', values.logs, 4_096),
    inFlight: count('in-flight', values['in-flight'], 4_096),
    warmRounds: count('warm-rounds', values['warm-rounds'], 10_000),
    rounds: count('rounds', values.rounds, 10_000)
  }
}, HELP)

if (options !== undefined) {
  await loadHash()
  const clusters = await Promise.all(options.clusters.map((title) => startCluster(title, options)))
  const rows = options.loads.flatMap((load) => {
    compare(clusters, load, options.warmRounds)
    return compare(clusters, load, options.rounds)
  })
  console.log(markdown(['load', 'cluster', 'CPU µs/call', '÷ first', 'entries/call'], rows))
}

function checkLayout(checkout: string): void {
  if (existsSync(`${checkout}/src/testing/simulation/node.ts`)) return
  throw new UserError(
    `--clusters: ${checkout} has no src/testing/simulation; compare older commits with ` +
      '`npm run bench -- compare COMMIT`'
  )
}

async function importSource(checkout: string): Promise<Source> {
  const load = (path: string) => import(pathToFileURL(`${checkout}/src/${path}.ts`).href)
  await (await load('base/protocol/partitioning')).loadHash()
  const names = ['simulator', 'network', 'node', 'client']
  return Object.assign(
    {},
    ...(await Promise.all(names.map((name) => load(`testing/simulation/${name}`))))
  )
}

async function startCluster(
  title: string,
  { logs, inFlight }: Record<'logs' | 'inFlight', number>
) {
  const [size = '', checkout = '.'] = title.split('@')
  const partitions = count('clusters', size, 4_096)
  const source = await importSource(checkout)
  const sim = new source.Simulator('bench')
  const network = new source.SimulatedNetwork(sim, { latencyMs: [0.5, 0.6] })
  const addresses = NODES.map(source.addressOf)
  const nodes = NODES.map((name, i) => {
    return new source.SimulatedNode(sim, network, {
      name,
      seeds: addresses.slice(0, i),
      formation: {
        bootstrap: i === 0,
        expect: NODES.length,
        partitions,
        moves: { logs },
        replicas: NODES.length
      },
      limits: {},
      onFatal: (_, fault) => {
        throw fault
      }
    })
  })
  for (const node of nodes) node.boot()
  sim.runUntil(sim.now + 5_000)
  const client = new source.SimulatedClient(sim, network, 'client1', { seeds: addresses })
  return { title, partitions, inFlight, sim, nodes, client }
}

function compare(clusters: readonly Cluster[], load: Load, rounds: number): string[][] {
  const runs = clusters.map((cluster) => {
    const settings = { keys: KEYS, partitions: cluster.partitions }
    const pair = randomPairs(load === 'put' ? 'txn' : load, settings, 1)
    return { cluster, pair, costs: [] as Cost[] }
  })
  for (let round = 0; round < rounds; round++) {
    for (const run of orderOf(runs, round)) run.costs.push(runRound(run.cluster, load, run.pair))
  }
  return runs.map(({ cluster, costs }) => [
    load,
    cluster.title,
    whole(spread(costs.map(({ micros }) => micros)).median),
    spread(costs.map(({ micros }, i) => micros / (runs[0]?.costs[i]?.micros ?? 0))).median.toFixed(
      2
    ),
    spread(costs.map(({ entries }) => entries)).median.toFixed(2)
  ])
}

function entriesOf(server: NodeServer): number {
  // A checkout of 0.3.0 has another name for the replicas.
  const { counts } = server.nodeReplicas ?? Reflect.get(server, 'host')
  return counts.entryCommands.count
}

function runRound({ sim, nodes, client, inFlight }: Cluster, load: Load, pair: () => Pair): Cost {
  const calls = CALLS_PER_ROUND[load] * inFlight
  const entries = (): number =>
    nodes.reduce((sum, { server }) => sum + (server ? entriesOf(server) : 0), 0)
  let [started, finished] = [0, 0]
  const next = (): void => {
    if (started++ >= calls) return
    client.call(operationOf(load, pair()), 10_000, (outcome) => {
      assert(outcome.ok, 'a call failed')
      finished++
      next()
    })
  }
  const before = { entries: entries(), cpu: process.cpuUsage() }
  for (let i = 0; i < inFlight; i++) next()
  while (finished < calls) sim.runUntil(sim.now + 1)
  const { user, system } = process.cpuUsage(before.cpu)
  return { micros: (user + system) / calls, entries: (entries() - before.entries) / calls }
}

function operationOf(load: Load, pair: Pair): CallOperation {
  const put = (key: string) => ({ type: 'put', key: utf8(key), value: VALUE }) as const
  if (load === 'put') return { kind: 'mutate', operation: put(pair[0]) }
  return { kind: 'transact', checks: [], writes: pair.map(put) }
}
