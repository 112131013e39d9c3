import { join } from 'node:path'
import { setTimeout as wait } from 'node:timers/promises'
import { parseCommandLine, parseFlags } from '../../cluster/arguments.ts'
import { NodeProcess } from '../../cluster/nodes.ts'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import type { ClusterStatus } from '../../src/base/protocol/inspection/api.ts'
import { measureRounds, type Target, warmUp } from '../compare/measure.ts'
import { FLAGS as COMMON_FLAGS, FLAGS_HELP, type Options, optionsOf } from '../compare/options.ts'
import { withRange, writeJson } from '../compare/report.ts'
import type { Job, Outcome, Settings } from '../load/job.ts'
import { CLIENT, HTTP } from '../load/subjects.ts'
import { count } from '../rig/flags.ts'
import { Generator } from '../rig/generator.ts'
import { CURRENT_BUILD } from '../rig/keymesh.ts'
import { machineLine, machineOf } from '../rig/machine.ts'
import { markdown } from '../rig/markdown.ts'

// `npm run bench -- processes`: one machine with one process, and with several.

type ProcessOptions = Options & { readonly processes: number }

const LOADS = ['put', 'get'] as const
const HTTP_WARM_SHARE = 0.2
const READY_MS_MAX = 60_000
const POLL_MS = 500
const FLAGS = { ...COMMON_FLAGS, processes: { type: 'string', default: '2' } } as const
const HELP = `npm run bench -- processes [options]
  --processes 2        the number to compare with one process
${FLAGS_HELP}`

const options = parseCommandLine(parseOptions, HELP)
if (options !== undefined) await runInSandbox((sandbox) => run(sandbox, options), options.directory)

function parseOptions(args: readonly string[]): ProcessOptions | undefined {
  const flags = parseFlags(args, FLAGS, HELP)
  if (flags.help) return undefined
  return { ...optionsOf(flags), processes: count('processes', flags.processes, 64) }
}

async function run(sandbox: Sandbox, options: ProcessOptions): Promise<number> {
  const machine = await machineOf(sandbox.directory)
  const targets: Target[] = []
  for (const processes of new Set([1, options.processes])) {
    targets.push(...(await start(sandbox, { ...options, processes })))
  }
  for (const target of targets) {
    const share = target.api === 'HTTP' ? HTTP_WARM_SHARE : 1
    await warmUp(target, LOADS, options.warmPuts * share, options)
  }
  const samples = await measureRounds(targets, LOADS, options)
  const groups = Map.groupBy(samples, ({ load, api, name }) => `${load}, ${api}|${name}`)
  const columns = ['perSecond', 'nodesMicros', 'clientMicros'] as const
  const rows = [...groups].map(([label, group]) => [
    ...label.split('|'),
    ...columns.map((column) => withRange(group.map((sample) => sample[column])))
  ])
  const head = ['load', 'processes', 'calls/s', 'nodes, CPU µs/call', 'client, CPU µs/call']
  console.log(`${markdown(head, rows.sort())}\n`)
  console.log(`One replica, ${options.inFlight} calls in flight.\n${machineLine(machine)}.`)
  writeJson(machine, options, { samples })
  return 0
}

async function start(sandbox: Sandbox, options: ProcessOptions): Promise<Target[]> {
  const { processes, partitions, keys, valueBytes } = options
  const data = join(sandbox.directory, `processes-${processes}`)
  const flags = `--bootstrap --replicas 1 --partitions ${partitions} --processes ${processes}`
  const args = ['--data', data, '--listen', '127.0.0.1:0', '--http', '0', ...flags.split(' ')]
  const node = sandbox.add(new NodeProcess(args, `${data}.log`))
  const url = await node.ready(READY_MS_MAX)
  while (!(await isBalanced(url, processes))) await wait(POLL_MS)
  const workers = node.log.matchAll(/"process":\d+,"pid":(\d+)/g)
  const pids = [node.pid, ...[...workers].map(([, pid]) => Number(pid))]
  const common = { client: CURRENT_BUILD.client, keys, valueBytes, partitions }
  const target = async (api: string, script: typeof HTTP, address: string): Promise<Target> => {
    const settings: Settings = { ...common, api: 'keymesh', targets: [address] }
    const generator = await Generator.start<Job, Outcome>(sandbox, script, settings)
    return { name: String(processes), api, generator, pids }
  }
  return [await target('client', CLIENT, await node.listening()), await target('HTTP', HTTP, url)]
}

async function isBalanced(url: string, processes: number): Promise<boolean> {
  const { partitions, moves } = (await (await fetch(`${url}/v1/cluster`)).json()) as ClusterStatus
  const leaders = new Set(partitions.map(({ leader }) => leader))
  return leaders.size === processes && moves.running + moves.waiting === 0
}
