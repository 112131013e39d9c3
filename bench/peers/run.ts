import process from 'node:process'
import { parseChoices, parseCommandLine, parseFlags, UserError } from '../../cluster/arguments.ts'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { logProgress, measure, orderOf, RAMP_MS, type Sample, warmUp } from '../compare/measure.ts'
import { FLAGS, FLAGS_HELP, type Options, optionsOf } from '../compare/options.ts'
import { conditions, writeJson } from '../compare/report.ts'
import type { Job, Load } from '../load/job.ts'
import { whole } from '../rig/figures.ts'
import { count } from '../rig/flags.ts'
import { machineOf } from '../rig/machine.ts'
import { measureFirstSeconds } from './first-seconds.ts'
import { PEERS, type PeerName } from './peers.ts'
import { ALL_LOADS, CONTENDED_LOADS, openKeyMesh, openPeer, type System } from './systems.ts'
import { ratiosTable, systemsTable } from './tables.ts'

// `npm run bench:peers`: KeyMesh and other stores, alternating in one run. Prints Markdown.

type Name = 'keymesh' | PeerName

interface PeersOptions extends Options {
  readonly only: readonly Name[]
  readonly parts: readonly (typeof PARTS)[number][]
  readonly connections: number
  readonly firstSeconds: number
}

const NAMES = ['keymesh', ...(Object.keys(PEERS) as PeerName[])] as const
const PARTS = ['new', 'warm'] as const
const CONTENDED = { inFlight: 16, keys: 10 }

const PEERS_FLAGS = {
  ...FLAGS,
  seconds: { type: 'string', default: '1' },
  only: { type: 'string', default: NAMES.join() },
  parts: { type: 'string', default: PARTS.join() },
  connections: { type: 'string', default: '48' },
  'first-seconds': { type: 'string', default: '10' }
} as const

const HELP = `npm run bench:peers -- [options]
  --only LIST          any of ${NAMES.join(',')} (default: all that are installed)
  --parts new,warm     HTTP puts on new clusters, and all loads on warm nodes
  --first-seconds 10   length of the load on a new cluster, and of the pause before it
  --connections 48     HTTP connections
${FLAGS_HELP.replace('--seconds 2', '--seconds 1').replace(', or HTTP connections', ' of a client')}
Servers come from the PATH, or from BENCH_ETCD, BENCH_NATS, BENCH_REDIS and
BENCH_ZOOKEEPER_CLASSPATH.`

process.env.KEYMESH_WARM_UP ??= 'on'
const options = parseCommandLine(parseOptions, HELP)
if (options !== undefined)
  await runInSandbox((sandbox) => compare(sandbox, options), options.directory)

function parseOptions(args: readonly string[]): PeersOptions | undefined {
  const values = parseFlags(args, PEERS_FLAGS, HELP)
  if (values.help) return undefined
  return {
    ...optionsOf(values),
    only: parseChoices('only', values.only, NAMES),
    parts: parseChoices('parts', values.parts, PARTS),
    connections: count('connections', values.connections, 1_000),
    firstSeconds: count('first-seconds', values['first-seconds'], 600)
  }
}

async function compare(sandbox: Sandbox, options: PeersOptions): Promise<number> {
  const { parts, rounds, seconds, firstSeconds, connections, keys } = options
  const machine = await machineOf(sandbox.directory)
  const names = options.only.filter(checkInstalled)
  if (names.length === 0) throw new UserError('none of the chosen systems is installed')
  const early = parts.includes('new') ? await measureFirstSeconds(sandbox, names, options) : []
  const systems = parts.includes('warm') ? await openWarm(sandbox, names, options) : []
  const warm = await measureWarm(systems, options)
  if (systems.length > 0) console.log(`${systemsTable(systems, warm)}\n`)
  if (names.includes('keymesh')) console.log(`${ratiosTable([...early, ...warm])}\n`)
  console.log(`Median (min-max) of ${rounds} rounds of ${seconds} s on warm nodes.
A new cluster is loaded for ${firstSeconds} s, at once or after a pause of the same length.
"First puts" are the first ${whole(keys)} of one cluster. HTTP uses ${connections} connections.
CPU is that of all nodes + that of the client. Retries are aborted attempts per commit.
${conditions(machine, options)}`)
  const firstPuts = systems.flatMap(({ first }) => first ?? [])
  writeJson(machine, options, { new: [...early, ...firstPuts], warm })
  return 0
}

function checkInstalled(name: Name): boolean {
  if (name === 'keymesh' || PEERS[name].version() !== undefined) return true
  console.error(`${PEERS[name].title} was not found and is left out. ${PEERS[name].howToInstall}`)
  return false
}

async function openWarm(
  sandbox: Sandbox,
  names: readonly Name[],
  options: Options
): Promise<System[]> {
  const systems: System[] = []
  for (const name of names) {
    const opened = await (name === 'keymesh'
      ? openKeyMesh(sandbox, options)
      : openPeer(sandbox, name, options))
    for (const system of opened) {
      const puts = options.warmPuts * system.warmShare
      await warmUp(
        system,
        system.loads.filter((load) => !CONTENDED_LOADS.includes(load)),
        puts,
        options
      )
      const length = { seconds: 3 * options.seconds, rampMs: 0 }
      for (const load of system.loads.filter((one) => CONTENDED_LOADS.includes(one)))
        await measure(system, { load, ...callersOf(load, options.inFlight), ...length })
    }
    systems.push(...opened)
  }
  return systems
}

function callersOf(load: Load, inFlight: number): Pick<Job, 'inFlight' | 'keys'> {
  return load === 'rmw' ? CONTENDED : { inFlight }
}

async function measureWarm(systems: readonly System[], options: PeersOptions): Promise<Sample[]> {
  const { rounds, seconds } = options
  const samples: Sample[] = []
  for (let round = 0; round < rounds; round++) {
    for (const load of ALL_LOADS) {
      for (const system of orderOf(systems, round).filter(({ loads }) => loads.includes(load))) {
        const inFlight = system.api === 'HTTP' ? options.connections : options.inFlight
        const callers = callersOf(load, inFlight)
        const sample = await measure(system, { load, ...callers, seconds, rampMs: RAMP_MS })
        logProgress(`round ${round + 1} of ${rounds}`, sample)
        samples.push(sample)
      }
    }
  }
  return samples
}
