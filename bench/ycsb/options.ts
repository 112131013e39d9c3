import { parseChoices, parseFlags, UserError } from '../../cluster/arguments.ts'
import { resolveCommit } from '../compare/build.ts'
import { count, parseNumber, secondsFlag } from '../rig/flags.ts'
import type { DataSet } from './operations.ts'
import { JSON_BYTES_MIN, VALUE_KINDS } from './values.ts'
import { DISTRIBUTIONS, type Distribution, WORKLOAD_NAMES, type WorkloadName } from './workloads.ts'

export const SUBJECT_KINDS = ['keymesh', 'commit', 'etcd'] as const
export type SubjectKind = (typeof SUBJECT_KINDS)[number]

export interface SubjectChoice {
  /** Undefined selects all that are available. */
  readonly subjects: readonly SubjectKind[] | undefined
  readonly commit: string | undefined
}

export interface Options extends DataSet, SubjectChoice {
  readonly keys: Distribution
  readonly nodes: number
  readonly seconds: number
  readonly rounds: number
  readonly workloads: readonly WorkloadName[]
  readonly measuresLatency: boolean
  readonly profile: string | undefined
  readonly directory: string | undefined
  readonly json: string | undefined
}

export const HELP = `npm run bench -- ycsb [options]
  --subjects LIST      of ${SUBJECT_KINDS.join(', ')} (default: all that are available)
  --commit COMMIT      also measure this commit, with its own client
  --records 1000000    records to load
  --value-bytes 1000   size of each value
  --values random      random (printable bytes) or json (compressible)
  --keys zipfian       zipfian or uniform, for A, B, C, E and F
  --nodes 3            nodes of each subject, all on this machine
  --seconds 10         length of each measurement
  --rounds 1           measurements of each workload; the table has their median
  --workloads LIST     of ${WORKLOAD_NAMES.join(', ')} (default: all)
  --no-latency         skip the measurements at a fixed rate
  --profile DIR        write a V8 CPU profile of each KeyMesh node and measurement to DIR
  --dir DIR            parent of the data directories (default: the temporary directory)
  --json FILE          also write every measurement to FILE
  --quick              a smoke test: 3000 records, 1 second`

const FLAGS = {
  subjects: { type: 'string' },
  commit: { type: 'string' },
  records: { type: 'string' },
  'value-bytes': { type: 'string', default: '1000' },
  values: { type: 'string', default: 'random' },
  keys: { type: 'string', default: 'zipfian' },
  nodes: { type: 'string', default: '3' },
  seconds: { type: 'string' },
  rounds: { type: 'string', default: '1' },
  workloads: { type: 'string', default: WORKLOAD_NAMES.join() },
  'no-latency': { type: 'boolean', default: false },
  profile: { type: 'string' },
  dir: { type: 'string' },
  json: { type: 'string' },
  quick: { type: 'boolean', default: false },
  help: { type: 'boolean', default: false }
} as const

/** The end of a scan is estimated from the density of the keys, which needs enough of them. */
const RECORDS_MIN = 1_000
const RECORDS_MAX = 1_000_000_000

/** Undefined for `--help`. Throws a UserError if an option is invalid. */
export function parseOptions(args: readonly string[]): Options | undefined {
  const flags = parseFlags(args, FLAGS, HELP)
  if (flags.help) return undefined
  const records = count('records', flags.records ?? (flags.quick ? '3000' : '1000000'), RECORDS_MAX)
  if (records < RECORDS_MIN)
    throw new UserError(`--records: at least ${RECORDS_MIN}, not ${records}`)
  const valueBytes = count('value-bytes', flags['value-bytes'], 1_048_576)
  const values = parseChoice('values', flags.values, VALUE_KINDS)
  if (values === 'json' && valueBytes < JSON_BYTES_MIN)
    throw new UserError(`--value-bytes: at least ${JSON_BYTES_MIN} for JSON, not ${valueBytes}`)
  return {
    ...parseSubjects(flags.subjects, flags.commit),
    records,
    valueBytes,
    values,
    keys: parseChoice('keys', flags.keys, DISTRIBUTIONS),
    nodes: count('nodes', flags.nodes, 9),
    seconds: parseNumber('seconds', secondsFlag(flags.quick ? 1 : 10), flags.seconds),
    rounds: count('rounds', flags.rounds, 100),
    workloads: parseChoices('workloads', flags.workloads, WORKLOAD_NAMES),
    measuresLatency: !flags['no-latency'],
    profile: flags.profile,
    directory: flags.dir,
    json: flags.json
  }
}

/** Parses the values of `--subjects` and `--commit`. */
export function parseSubjects(list: string | undefined, commit: string | undefined): SubjectChoice {
  const subjects = list === undefined ? undefined : parseChoices('subjects', list, SUBJECT_KINDS)
  if (subjects !== undefined && subjects.includes('commit') !== (commit !== undefined))
    throw new UserError('--subjects must include commit if and only if --commit is given')
  return { subjects, commit: commit === undefined ? undefined : parseCommit(commit) }
}

function parseChoice<Name extends string>(flag: string, text: string, all: readonly Name[]): Name {
  const choice = all.find((name) => name === text)
  if (choice === undefined) throw new UserError(`--${flag}: ${all.join(' or ')}, not ${text}`)
  return choice
}

export function parseCommit(revision: string): string {
  const hash = resolveCommit(revision)
  if (hash !== undefined) return hash
  throw new UserError(`no commit ${revision} in this clone: check the name, or fetch the history`)
}
