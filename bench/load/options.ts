import { parseChoices, parseFlags, UserError } from '../../cluster/arguments.ts'
import { count } from '../rig/flags.ts'
import { DEFAULT_LOADS, isTransaction, LOADS, type Load } from './job.ts'

export type Api = 'client' | 'http' | 'etcd'

export interface Options {
  readonly seconds: number
  readonly rampMs: number
  /** Unmeasured time for each load before the first round. */
  readonly warmUpSeconds: number
  readonly rounds: number
  readonly only: readonly Api[]
  readonly loads: readonly Load[]
  /** Undefined selects the defaults of each API. */
  readonly inFlight: readonly number[] | undefined
  readonly nodes: number
  readonly partitions: number
  readonly keys: number
  readonly valueBytes: number
  /** Parent of the nodes' data directories. */
  readonly directory: string | undefined
  /** The result file; undefined selects the default path. */
  readonly json: string | undefined
  readonly isQuick: boolean
}

export const HELP = `npm run bench -- load [options]
  --seconds 5              measured per load and round, after a warm-up of a fifth
  --rounds 3               each round runs all loads once, interleaved
  --warm-up 4              seconds of each load before the first round, not counted
  --only client,http,etcd  what to measure; etcd needs an etcd on the PATH
  --loads put,get,eventual,mix,txn,tagged,rmw
                           workloads; also lock and handover, through the client only
  --in-flight 1,64         calls at a time (default: client 1,64,256; HTTP 1,48,256 connections)
  --nodes 3                nodes of each cluster
  --partitions 64          KeyMesh partitions
  --keys 20000             distinct keys
  --value-bytes 100        size of each value
  --dir DIR                parent of the data directories (default: the temporary directory)
  --json FILE              result file; the chart goes to FILE.svg
                           (default: bench/results/DATE-COMMIT.json; with --quick: nowhere)
  --quick                  smoke test: one round of one second at one concurrency level
  --help`

const APIS: readonly Api[] = ['client', 'http', 'etcd']
const IN_FLIGHT_MAX = 1_000
const KEYS_MAX = 999_999

const FLAGS = {
  seconds: { type: 'string' },
  rounds: { type: 'string' },
  'warm-up': { type: 'string' },
  only: { type: 'string', default: APIS.join(',') },
  loads: { type: 'string', default: DEFAULT_LOADS.join(',') },
  'in-flight': { type: 'string' },
  nodes: { type: 'string', default: '3' },
  partitions: { type: 'string', default: '64' },
  keys: { type: 'string', default: '20000' },
  'value-bytes': { type: 'string', default: '100' },
  dir: { type: 'string' },
  json: { type: 'string' },
  quick: { type: 'boolean', default: false },
  help: { type: 'boolean', default: false }
} as const

/** Returns undefined for `--help`. Throws Refused for an invalid option. */
export function parseOptions(args: readonly string[]): Options | undefined {
  const values = parseFlags(args, FLAGS, HELP)
  if (values.help) return undefined
  const isQuick = values.quick
  const text = (given: string | undefined, usual: number, quick: number): number =>
    given === undefined ? (isQuick ? quick : usual) : Number(given)
  const seconds = text(values.seconds, 5, 1)
  if (!(seconds >= 0.1 && seconds <= 600)) throw new UserError('--seconds: from 0.1 to 600')
  const warmUpSeconds = text(values['warm-up'], 4, 1)
  if (!(warmUpSeconds >= 0.1 && warmUpSeconds <= 600)) {
    throw new UserError('--warm-up: from 0.1 to 600')
  }
  const loads = parseChoices('loads', values.loads, LOADS)
  const keys = count('keys', values.keys, KEYS_MAX)
  if (keys < 2 && loads.some(isTransaction))
    throw new UserError('--keys: transactions need at least 2')
  const inFlight = values['in-flight']?.split(',').map((n) => count('in-flight', n, IN_FLIGHT_MAX))
  return {
    seconds,
    rampMs: seconds * 200,
    warmUpSeconds,
    rounds: count('rounds', String(text(values.rounds, 3, 1)), 100),
    only: parseChoices('only', values.only, APIS),
    loads,
    inFlight,
    nodes: count('nodes', values.nodes, 9),
    partitions: count('partitions', values.partitions, 4_096),
    keys,
    valueBytes: count('value-bytes', values['value-bytes'], 1_048_576),
    directory: values.dir,
    json: values.json,
    isQuick
  }
}
