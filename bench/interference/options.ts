import { parseChoices, parseFlags, UserError } from '../../cluster/arguments.ts'
import { count, parseNumber, secondsFlag } from '../rig/flags.ts'
import { LOADS, type Load } from './loads.ts'

export interface Pair {
  readonly main: Load
  readonly beside: Load
}

export interface Options {
  readonly nodes: readonly number[]
  readonly pairs: readonly Pair[]
  readonly rounds: number
  readonly seconds: number
  readonly warmSeconds: number
  readonly inFlight: number
  readonly keys: number
  readonly partitions: number
  readonly directory: string | undefined
  readonly json: string | undefined
}

const FULL = { rounds: '3', seconds: 2, warmSeconds: 8 }
const QUICK = { rounds: '1', seconds: 1.5, warmSeconds: 4 }

const FLAGS = {
  nodes: { type: 'string', default: '3,5' },
  loads: { type: 'string', default: LOADS.join(',') },
  beside: { type: 'string', default: LOADS.join(',') },
  quick: { type: 'boolean', default: false },
  rounds: { type: 'string' },
  seconds: { type: 'string' },
  'warm-seconds': { type: 'string' },
  'in-flight': { type: 'string', default: '64' },
  keys: { type: 'string', default: '10000' },
  partitions: { type: 'string', default: '64' },
  dir: { type: 'string' },
  json: { type: 'string' },
  help: { type: 'boolean', default: false }
} as const

export const HELP = `npm run bench -- interference [options]
  --nodes 3,5          a cluster of each size, one after the other
  --loads LIST         the main loads (default: ${LOADS.join(',')})
  --beside LIST        the loads of which a tenth is added (default: the same)
  --quick              one round of ${QUICK.seconds} s, after ${QUICK.warmSeconds} s of warm-up
  --rounds ${FULL.rounds}           measurements of each load and each pair
  --seconds ${FULL.seconds}          length of each of them
  --warm-seconds ${FULL.warmSeconds}     warm-up of each load
  --in-flight 64       concurrent calls
  --keys 10000         distinct records
  --partitions 64      partitions
  --dir DIR            parent of the data directories (default: the temporary directory)
  --json FILE          also write every measurement to FILE
  --help`

/** Returns undefined for `--help`. Throws a UserError. */
export function parseOptions(args: readonly string[]): Options | undefined {
  const values = parseFlags(args, FLAGS, HELP)
  if (values.help) return undefined
  const { rounds, seconds, warmSeconds } = values.quick ? QUICK : FULL
  const added = parseChoices('beside', values.beside, LOADS)
  const pairs = parseChoices('loads', values.loads, LOADS).flatMap((main) =>
    added.filter((beside) => beside !== main).map((beside) => ({ main, beside }))
  )
  if (pairs.length === 0) throw new UserError('--loads and --beside: a pair needs two loads')
  return {
    nodes: values.nodes.split(',').map((text) => count('nodes', text, 9)),
    pairs,
    rounds: count('rounds', values.rounds ?? rounds, 100),
    seconds: parseNumber('seconds', secondsFlag(seconds), values.seconds),
    warmSeconds: parseNumber('warm-seconds', secondsFlag(warmSeconds), values['warm-seconds']),
    inFlight: count('in-flight', values['in-flight'], 10_000),
    keys: count('keys', values.keys, 999_999),
    partitions: count('partitions', values.partitions, 4_096),
    directory: values.dir,
    json: values.json
  }
}
