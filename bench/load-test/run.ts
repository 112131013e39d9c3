import process from 'node:process'
import { setTimeout as wait } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'
import { parseCommandLine, parseFlags, UserError } from '../../cluster/arguments.ts'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { buildCommit } from '../compare/build.ts'
import { orderOf } from '../compare/measure.ts'
import { NODES } from '../compare/options.ts'
import { withRange } from '../compare/report.ts'
import { childSandbox } from '../rig/child-sandbox.ts'
import { etcdVersion, startEtcd } from '../rig/etcd.ts'
import { spread, whole } from '../rig/figures.ts'
import { count, PARTITIONS_FLAG } from '../rig/flags.ts'
import { Generator } from '../rig/generator.ts'
import { type Build, buildAt, CURRENT_BUILD, startKeyMesh } from '../rig/keymesh.ts'
import { commitOf, machineLine, machineOf } from '../rig/machine.ts'
import { markdown } from '../rig/markdown.ts'
import { parseCommit } from '../ycsb/options.ts'
import type { Job, Outcome } from './generator.ts'

// `npm run bench -- load-test`: the load test of the README, on new clusters by turns.

const HELP = `npm run bench -- load-test [options]
  --rounds 4        each starts new clusters
  --seconds 10      length of each measurement; the pause is twice as long
  --commit COMMIT   also measure this commit
  --dir DIR         parent of the data directories (default: the temporary directory)
etcd is measured if it is installed.`

const FLAGS = {
  rounds: { type: 'string', default: '4' },
  seconds: { type: 'string', default: '10' },
  commit: { type: 'string' },
  dir: { type: 'string' },
  help: { type: 'boolean', default: false }
} as const

const GENERATOR = new URL('generator.ts', import.meta.url)
const PHASES = ['atOnce', 'afterPause', 'afterLoad'] as const

type Round = Readonly<Record<(typeof PHASES)[number], Outcome>>
type Options = NonNullable<ReturnType<typeof parseOptions>>

interface Subject {
  readonly name: string
  /** Absent for etcd. */
  readonly build?: Build
  readonly rounds: Round[]
}

function parseOptions(args: readonly string[]) {
  const flags = parseFlags(args, FLAGS, HELP)
  if (flags.help) return undefined
  return {
    rounds: count('rounds', flags.rounds, 100),
    seconds: count('seconds', flags.seconds, 600),
    commit: flags.commit === undefined ? undefined : parseCommit(flags.commit),
    directory: flags.dir
  }
}

async function run(sandbox: Sandbox, { rounds, seconds, commit }: Options): Promise<number> {
  const subjects: Subject[] = [{ name: 'KeyMesh', build: CURRENT_BUILD, rounds: [] }]
  if (commit !== undefined) {
    const build = buildAt(pathToFileURL(`${buildCommit(commit)}/`))
    subjects.push({ name: commit, build, rounds: [] })
  }
  const version = etcdVersion()
  if (version !== undefined) subjects.push({ name: `etcd ${version}`, rounds: [] })
  console.log(`${machineLine(await machineOf(sandbox.directory))}. Commit ${commitOf()}.`)
  for (let round = 0; round < rounds; round++) {
    for (const subject of orderOf(subjects, round)) {
      const outcomes = await measureRound(sandbox, subject, seconds)
      const rates = PHASES.map((phase) => whole(outcomes[phase].perSecond))
      console.error(`round ${round + 1} of ${rounds}: ${subject.name}: ${rates.join('; ')}`)
      subject.rounds.push(outcomes)
    }
  }
  console.log(tableOf(subjects, seconds))
  return 0
}

async function measureRound(parent: Sandbox, subject: Subject, seconds: number): Promise<Round> {
  const first = await startCluster(parent, subject)
  const atOnce = await first.load(seconds)
  await first.load(2 * seconds)
  const afterLoad = await first.load(seconds)
  first.stop()
  // etcd is compiled ahead of time, so a pause would not change its speed.
  if (subject.build === undefined) return { atOnce, afterPause: atOnce, afterLoad }
  const second = await startCluster(parent, subject)
  await wait(2_000 * seconds)
  const afterPause = await second.load(seconds)
  second.stop()
  return { atOnce, afterPause, afterLoad }
}

async function startCluster(parent: Sandbox, { name, build }: Subject) {
  const sandbox = childSandbox(parent)
  const stop = (): void => sandbox.disposeSync()
  const { urls } = await (build === undefined
    ? startEtcd(sandbox, NODES)
    : startKeyMesh(sandbox, NODES, PARTITIONS_FLAG.default, { program: build.program }))
  const target = { api: build ? 'keymesh' : 'etcd', url: urls[0] as string } as const
  const load = async (seconds: number): Promise<Outcome> => {
    // A user's autocannon is a new process each time, too.
    const generator = await Generator.start<Job, Outcome>(sandbox, GENERATOR, {})
    const outcome = await generator.run({ ...target, seconds })
    if (outcome.failed > 0) throw new UserError(`${name}: ${outcome.failed} calls failed`)
    return outcome
  }
  return { load, stop }
}

/** Ratios are to the last subject, within each round. */
function tableOf(subjects: readonly Subject[], seconds: number): string {
  const last = subjects.at(-1) as Subject
  const titles = {
    atOnce: 'at once',
    afterPause: `after ${2 * seconds} idle seconds`,
    afterLoad: `after ${3 * seconds} s of load`
  }
  const rows = PHASES.flatMap((phase) =>
    subjects.map(({ name, rounds }) => {
      const all = (field: keyof Outcome, of = rounds): number[] =>
        of.map((one) => one[phase][field])
      const [own, theirs] = [all('perSecond'), all('perSecond', last.rounds)]
      const ratios = own.map((rate, i) => rate / (theirs[i] as number))
      const ratio = name === last.name ? '' : withRange(ratios, (one) => one.toFixed(2))
      const latencies = [all('p50Ms'), all('p99Ms')].map((ms) => whole(spread(ms).median))
      return [titles[phase], name, withRange(own), ...latencies, ratio]
    })
  )
  return markdown(['begun', 'system', 'puts/s', 'p50, ms', 'p99, ms', `÷ ${last.name}`], rows)
}

process.env.KEYMESH_WARM_UP ??= 'on'
const options = parseCommandLine(parseOptions, HELP)
if (options !== undefined) await runInSandbox((sandbox) => run(sandbox, options), options.directory)
