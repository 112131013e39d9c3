import { UserError } from '../../cluster/arguments.ts'
import { count } from '../rig/flags.ts'

/** The options that `npm run bench -- compare` and `bench:peers` share. */
export interface Options {
  readonly seconds: number
  readonly rounds: number
  readonly warmPuts: number
  readonly inFlight: number
  readonly partitions: number
  readonly keys: number
  readonly valueBytes: number
  readonly directory: string | undefined
  readonly json: string | undefined
}

export const NODES = 3
export const CALLS_MAX = 10_000_000

export const FLAGS = {
  seconds: { type: 'string', default: '2' },
  rounds: { type: 'string', default: '5' },
  'warm-puts': { type: 'string', default: '300000' },
  'in-flight': { type: 'string', default: '64' },
  partitions: { type: 'string', default: '64' },
  keys: { type: 'string', default: '10000' },
  'value-bytes': { type: 'string', default: '100' },
  dir: { type: 'string' },
  json: { type: 'string' },
  help: { type: 'boolean', default: false }
} as const

export const FLAGS_HELP = `  --warm-puts 300000   warm-up puts; other loads run in proportion
  --rounds 5           measurements of each load on warm nodes
  --seconds 2          length of each of them
  --in-flight 64       concurrent calls, or HTTP connections
  --partitions 64      KeyMesh partitions
  --keys 10000         distinct keys
  --value-bytes 100    size of each value
  --dir DIR            parent of the data directories (default: the temporary directory)
  --json FILE          also write every measurement to FILE
  --help`

type Values = Record<Exclude<keyof typeof FLAGS, 'dir' | 'json' | 'help'>, string> & {
  readonly dir?: string
  readonly json?: string
}

/** Throws Refused if a value is out of range. */
export function optionsOf(values: Values): Options {
  const seconds = Number(values.seconds)
  if (!(seconds >= 0.1 && seconds <= 600)) {
    throw new UserError(`--seconds: a number from 0.1 to 600, not ${values.seconds}`)
  }
  return {
    seconds,
    rounds: count('rounds', values.rounds, 100),
    warmPuts: count('warm-puts', values['warm-puts'], CALLS_MAX),
    inFlight: count('in-flight', values['in-flight'], 1_000),
    partitions: count('partitions', values.partitions, 4_096),
    keys: count('keys', values.keys, 999_999),
    valueBytes: count('value-bytes', values['value-bytes'], 1_048_576),
    directory: values.dir,
    json: values.json
  }
}
