import { parseCommandLine, parseFlags } from '../../cluster/arguments.ts'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { startBuild } from '../compare/cluster.ts'
import {
  logProgress,
  measure,
  orderOf,
  type Sample,
  type Target,
  warmUp
} from '../compare/measure.ts'
import { FLAGS, FLAGS_HELP, type Options, optionsOf } from '../compare/options.ts'
import { conditions, withRange, writeJson } from '../compare/report.ts'
import type { Load } from '../load/job.ts'
import { PEERS } from '../peers/peers.ts'
import { openPeer } from '../peers/systems.ts'
import { mainThreadMicros } from '../rig/cpu.ts'
import { spread, whole } from '../rig/figures.ts'
import { count } from '../rig/flags.ts'
import { CURRENT_BUILD } from '../rig/keymesh.ts'
import { machineOf } from '../rig/machine.ts'
import { markdown } from '../rig/markdown.ts'

// `npm run bench -- logs`: how the number of Raft logs affects puts and transactions. Needs Linux.

interface LogsOptions extends Options {
  readonly logs: readonly number[]
  readonly callers: readonly number[]
}

interface Result extends Sample {
  readonly callers: number
  /** Per call, on the main thread of the busiest node. */
  readonly busiestMicros: number
}

const LOADS: readonly Load[] = ['put', 'txn']
const SINGLE_WARM_SHARE = 0.1
const ETCD_WARM_SHARE = 0.03
const LOGS_FLAGS = {
  ...FLAGS,
  seconds: { type: 'string', default: '1' },
  'warm-puts': { type: 'string', default: '100000' },
  logs: { type: 'string', default: '1,3,64' },
  callers: { type: 'string', default: '1,64,1024' }
} as const
const HELP = `npm run bench -- logs [options]
  --logs 1,3,64        a cluster for each number of logs; and etcd, if it is installed
  --callers 1,64,1024  calls in flight
${FLAGS_HELP.replace('300000', '100000')
  .replace('--seconds 2', '--seconds 1')
  .replace(/.*--in-flight.*\n/, '')}`

const options = parseCommandLine(parseOptions, HELP)
if (options !== undefined) await runInSandbox((sandbox) => run(sandbox, options), options.directory)

function parseOptions(args: readonly string[]): LogsOptions | undefined {
  const values = parseFlags(args, LOGS_FLAGS, HELP)
  if (values.help) return undefined
  const countsOf = (name: 'logs' | 'callers') =>
    values[name].split(',').map((text) => count(name, text, 4_096))
  return { ...optionsOf(values), logs: countsOf('logs'), callers: countsOf('callers') }
}

async function run(sandbox: Sandbox, options: LogsOptions): Promise<number> {
  const machine = await machineOf(sandbox.directory)
  const targets = await openTargets(sandbox, options)
  const results: Result[] = []
  for (let round = 0; round < options.rounds; round++) {
    for (const load of LOADS) {
      for (const callers of options.callers) {
        for (const target of orderOf(targets, round)) {
          const before = target.pids.map(mainThreadMicros)
          const sample = await measure(target, {
            load,
            inFlight: callers,
            seconds: options.seconds,
            rampMs: 0
          })
          const busiest = Math.max(
            ...target.pids.map((pid, i) => mainThreadMicros(pid) - (before[i] ?? 0))
          )
          logProgress(`round ${round + 1} of ${options.rounds}`, sample)
          results.push({ ...sample, callers, busiestMicros: busiest / sample.calls })
        }
      }
    }
  }
  console.log(`${table(results)}\n\n${conditions(machine, options)}`)
  writeJson(machine, options, { warm: results })
  return 0
}

async function openTargets(sandbox: Sandbox, options: LogsOptions): Promise<Target[]> {
  const targets: Target[] = []
  for (const logs of options.logs) {
    const cluster = await startBuild(sandbox, { name: `logs=${logs}`, ...CURRENT_BUILD }, options)
    await cluster.setLogs(logs)
    const target = await cluster.target('client')
    await warmUp(target, LOADS, options.warmPuts, options)
    // With one log, the code that runs once per entry has hardly run yet.
    await warmUp(target, LOADS, options.warmPuts * SINGLE_WARM_SHARE, { ...options, inFlight: 1 })
    targets.push(target)
  }
  if (PEERS.etcd.version() === undefined) return targets
  const etcd = (await openPeer(sandbox, 'etcd', options))[0] as Target
  await warmUp(etcd, LOADS, options.warmPuts * ETCD_WARM_SHARE, options)
  return [...targets, etcd]
}

function table(results: readonly Result[]): string {
  const groups = Map.groupBy(results, ({ load, callers, name }) => `${load} ${callers} ${name}`)
  const rows = [...groups.values()].map((samples) => {
    const { load, callers, name } = samples[0] as Result
    const etcd = groups.get(`${load} ${callers} etcd`)
    const ratios =
      etcd && samples.map((one, round) => one.perSecond / (etcd[round]?.perSecond ?? Number.NaN))
    const medianOf = (field: 'nodesMicros' | 'busiestMicros') =>
      whole(spread(samples.map((one) => one[field])).median)
    return [
      load,
      whole(callers),
      name,
      withRange(samples.map(({ perSecond }) => perSecond)),
      ratios === undefined ? '-' : withRange(ratios, (ratio) => ratio.toFixed(2)),
      medianOf('nodesMicros'),
      name === 'etcd' ? '-' : medianOf('busiestMicros')
    ]
  })
  return markdown(
    [
      'load',
      'callers',
      'system',
      'calls/s',
      '÷ etcd',
      'CPU µs of all nodes',
      'busiest main thread'
    ],
    rows
  )
}
