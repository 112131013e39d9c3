import { parseChoices, parseCommandLine, parseFlags, UserError } from '../../cluster/arguments.ts'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { HTTP_WARM_SHARE, startBuild } from '../compare/cluster.ts'
import { measureRounds, type Sample, type Target, warmUp } from '../compare/measure.ts'
import { FLAGS, FLAGS_HELP, NODES, type Options, optionsOf } from '../compare/options.ts'
import { conditions, withRange, writeJson } from '../compare/report.ts'
import type { Job, Outcome, Settings } from '../load/job.ts'
import { HTTP } from '../load/subjects.ts'
import { spread, whole } from '../rig/figures.ts'
import { Generator } from '../rig/generator.ts'
import { CURRENT_BUILD } from '../rig/keymesh.ts'
import { machineOf } from '../rig/machine.ts'
import { markdown } from '../rig/markdown.ts'
import type { PeerSettings } from './generator.ts'
import { type Guarantees, HOST } from './peer.ts'
import { PEERS, type PeerName } from './peers.ts'

// `npm run bench:peers`: KeyMesh and other stores, alternating in one run. Prints Markdown.

interface PeersOptions extends Options {
  readonly only: readonly ('keymesh' | PeerName)[]
}

/** One row of the table. */
interface System extends Target, Guarantees {
  /** Its share of `--warm-puts`. */
  readonly warmShare: number
}

const NAMES = ['keymesh', ...(Object.keys(PEERS) as PeerName[])] as const
const LOADS = ['put', 'get'] as const
const GENERATOR = new URL('./generator.ts', import.meta.url)
/** For a server that is compiled ahead of time, only the generator has to warm up. */
const NATIVE_WARM_SHARE = 0.1
const HEAD = [
  'system',
  'through',
  'syncs on a majority',
  'reads',
  'puts/s',
  'CPU µs/put',
  'gets/s',
  'CPU µs/get'
]

const HELP = `npm run bench:peers -- [options]
  --only LIST          any of ${NAMES.join(',')} (default: all that are installed)
${FLAGS_HELP}
Servers come from the PATH, or from BENCH_ETCD, BENCH_NATS, BENCH_REDIS and
BENCH_ZOOKEEPER_CLASSPATH.`

const options = parseCommandLine(parseOptions, HELP)
if (options !== undefined)
  await runInSandbox((sandbox) => compare(sandbox, options), options.directory)

function parseOptions(args: readonly string[]): PeersOptions | undefined {
  const values = parseFlags(
    args,
    { ...FLAGS, only: { type: 'string', default: NAMES.join() } },
    HELP
  )
  if (values.help) return undefined
  return { ...optionsOf(values), only: parseChoices('only', values.only, NAMES) }
}

async function compare(sandbox: Sandbox, options: PeersOptions): Promise<number> {
  const machine = await machineOf(sandbox.directory)
  const systems: System[] = []
  for (const name of options.only) {
    const started =
      name === 'keymesh' ? openKeyMesh(sandbox, options) : openPeer(sandbox, name, options)
    systems.push(...(await started))
  }
  if (systems.length === 0) throw new UserError('none of the chosen systems is installed')
  for (const system of systems) {
    await warmUp(system, LOADS, options.warmPuts * system.warmShare, options)
  }
  const samples = await measureRounds(systems, LOADS, options)
  const rows = systems.map((system) => rowOf(system, samples))
  console.log(`${markdown(HEAD, rows)}\n`)
  console.log(`Median (min-max) of ${options.rounds} rounds of ${options.seconds} s on warm nodes.`)
  console.log('CPU is that of all nodes + that of the client.')
  console.log(conditions(machine, options))
  writeJson(machine, options, { warm: samples })
  return 0
}

async function openKeyMesh(sandbox: Sandbox, options: Options): Promise<System[]> {
  console.error('starting KeyMesh')
  const cluster = await startBuild(sandbox, { name: 'KeyMesh', ...CURRENT_BUILD }, options)
  await cluster.fill()
  const guarantees = { syncsOnMajority: 'yes', reads: 'linearizable' }
  return [
    { ...(await cluster.target('client')), ...guarantees, warmShare: 1 },
    { ...(await cluster.target('HTTP')), ...guarantees, warmShare: HTTP_WARM_SHARE }
  ]
}

async function openPeer(sandbox: Sandbox, id: PeerName, options: Options): Promise<System[]> {
  const peer = PEERS[id]
  const version = peer.version()
  if (version === undefined) {
    console.error(`${peer.title} was not found and is left out. ${peer.howToInstall}`)
    return []
  }
  const name = `${peer.title} ${version}`
  console.error(`starting ${name}`)
  const { ports, pids } = await peer.start(sandbox, NODES)
  const { keys, valueBytes, partitions } = options
  const settings: PeerSettings = { peer: id, ports, keys, valueBytes }
  const system: System = {
    name,
    api: `\`${peer.library}\``,
    pids,
    generator: await Generator.start<Job, Outcome>(sandbox, GENERATOR, settings),
    syncsOnMajority: peer.syncsOnMajority,
    reads: peer.reads,
    warmShare: peer.hasJit ? 1 : NATIVE_WARM_SHARE
  }
  if (id !== 'etcd') return [system]
  // Only etcd has an HTTP API to compare with that of KeyMesh.
  const targets = ports.map((port) => `http://${HOST}:${port}`)
  const http: Settings = { api: 'etcd', targets, keys, valueBytes, partitions }
  const generator = await Generator.start<Job, Outcome>(sandbox, HTTP, http)
  return [system, { ...system, api: 'HTTP', generator }]
}

function rowOf({ name, api, syncsOnMajority, reads }: System, all: readonly Sample[]): string[] {
  const figures = LOADS.flatMap((load) => {
    const samples = all.filter((one) => one.name === name && one.api === api && one.load === load)
    const cpu = (['nodesMicros', 'clientMicros'] as const).map((side) => {
      const { median } = spread(samples.map((one) => one[side]))
      return Number.isNaN(median) ? '-' : whole(median)
    })
    return [withRange(samples.map(({ perSecond }) => perSecond)), cpu.join(' + ')]
  })
  return [name, api, syncsOnMajority, reads, ...figures]
}
