import { resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import { parseFlags, UserError } from '../../cluster/arguments.ts'

export interface Options {
  readonly seed: string
  /** The size of all values that are written, before replication. */
  readonly megabytes: number
  readonly isShort: boolean
  readonly checkout: string
  readonly directory: string | undefined
}

const MEGABYTES = { long: 2_000, short: 70, min: 10, max: 100_000 }
const OWN_CHECKOUT = resolve(fileURLToPath(new URL('../..', import.meta.url)))

export const HELP = `node test/real-size/run.ts [options]
  --seed TEXT        determines the values, and the order of the faults and of each writer's calls
  --megabytes ${MEGABYTES.long}   how much to write, before replication
  --short            two nodes, few faults, small LevelDB buffers and ${MEGABYTES.short} MB
  --checkout DIR     test the build of another checkout
  --dir DIR          parent of the data directories (default: the temporary directory)
  --help
Exit code 1 means that an anomaly was found. Data, logs and backups are then preserved.`

const FLAGS = {
  seed: { type: 'string', default: '1' },
  megabytes: { type: 'string' },
  short: { type: 'boolean', default: false },
  checkout: { type: 'string', default: OWN_CHECKOUT },
  dir: { type: 'string' },
  help: { type: 'boolean', default: false }
} as const

/** Returns undefined for --help. Throws a UserError for invalid options. */
export function parseOptions(args: readonly string[]): Options | undefined {
  const { help, seed, short: isShort, dir: directory, ...values } = parseFlags(args, FLAGS, HELP)
  if (help) return undefined
  const { min, max, short, long } = MEGABYTES
  const megabytes = Number(values.megabytes ?? (isShort ? short : long))
  if (!(megabytes >= min && megabytes <= max)) {
    throw new UserError(`--megabytes must be from ${min} to ${max}; got ${values.megabytes}`)
  }
  return { seed, megabytes, isShort, checkout: resolve(values.checkout), directory }
}

export function replayCommand({ seed, megabytes, isShort, checkout }: Options): string {
  const args = ['--seed', seed, '--megabytes', String(megabytes)]
  if (isShort) args.push('--short')
  if (checkout !== OWN_CHECKOUT) args.push('--checkout', checkout)
  return `node test/real-size/run.ts ${args.map(quote).join(' ')}`
}

const quote = (word: string): string =>
  /^[\w./-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`
