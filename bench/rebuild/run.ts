import { pathToFileURL } from 'node:url'
import { parseCommandLine, parseFlags } from '../../cluster/arguments.ts'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { buildCommit } from '../compare/build.ts'
import { orderOf } from '../compare/measure.ts'
import { withRange } from '../compare/report.ts'
import { childSandbox } from '../rig/child-sandbox.ts'
import { etcdVersion } from '../rig/etcd.ts'
import { digits } from '../rig/figures.ts'
import { count } from '../rig/flags.ts'
import { type Build, buildAt, CURRENT_BUILD } from '../rig/keymesh.ts'
import { commitOf, machineLine, machineOf } from '../rig/machine.ts'
import { parseCommit } from '../ycsb/options.ts'
import { type DataSet, rebuildEtcd, rebuildKeyMesh } from './subjects.ts'

// `npm run bench -- rebuild`: how long a new node takes to replace a dead one in an idle cluster.

const HELP = `npm run bench -- rebuild [options]
  --records 2000000    records to load
  --value-bytes 1000   size of each value
  --rounds 1           each starts new clusters
  --commit COMMIT      also measure this commit
  --dir DIR            parent of the data directories (default: the temporary directory)
etcd is measured if it is installed.`

const FLAGS = {
  records: { type: 'string', default: '2000000' },
  'value-bytes': { type: 'string', default: '1000' },
  rounds: { type: 'string', default: '1' },
  commit: { type: 'string' },
  dir: { type: 'string' },
  help: { type: 'boolean', default: false }
} as const

interface Options extends DataSet {
  readonly rounds: number
  readonly commit: string | undefined
  readonly directory: string | undefined
}

function parseOptions(args: readonly string[]): Options | undefined {
  const flags = parseFlags(args, FLAGS, HELP)
  if (flags.help) return undefined
  return {
    records: count('records', flags.records, 1_000_000_000),
    valueBytes: count('value-bytes', flags['value-bytes'], 1_048_576),
    rounds: count('rounds', flags.rounds, 100),
    commit: flags.commit === undefined ? undefined : parseCommit(flags.commit),
    directory: flags.dir
  }
}

async function run(sandbox: Sandbox, options: Options): Promise<number> {
  const { rounds, commit } = options
  console.log(`${machineLine(await machineOf(sandbox.directory))}. Commit ${commitOf()}.`)
  const builds = new Map<string, Build | undefined>([['KeyMesh', CURRENT_BUILD]])
  if (commit !== undefined) builds.set(commit, buildAt(pathToFileURL(`${buildCommit(commit)}/`)))
  const version = etcdVersion()
  if (version !== undefined) builds.set(`etcd ${version}`, undefined)
  const subjects = Array.from(builds, ([name, build]) => ({ name, build, times: [] as number[] }))
  for (let round = 0; round < rounds; round++) {
    for (const { name, build, times } of orderOf(subjects, round)) {
      const own = childSandbox(sandbox)
      times.push(
        await (build ? rebuildKeyMesh(own, name, build, options) : rebuildEtcd(own, options))
      )
      own.disposeSync()
    }
  }
  for (const { name, times } of subjects) console.log(`${name}: ${withRange(times, digits)} s`)
  return 0
}

const options = parseCommandLine(parseOptions, HELP)
if (options !== undefined) await runInSandbox((sandbox) => run(sandbox, options), options.directory)
