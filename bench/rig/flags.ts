import { parseCommandLine, parseFlags, UserError } from '../../cluster/arguments.ts'

/** A flag that takes a whole number, unless it is a number of seconds. */
export interface NumberFlag {
  readonly default: number
  readonly about: string
  /** Default: 1, or 0.1 for seconds. */
  readonly min?: number
}

export type NumberFlags<Name extends string> = Readonly<Record<Name, number>> & {
  /** The parent of the data directories. */
  readonly dir: string | undefined
}

export const NODES_FLAG: NumberFlag = { default: 3, about: 'nodes, all on this machine' }
export const PARTITIONS_FLAG: NumberFlag = { default: 64, about: 'partitions' }

export function secondsFlag(seconds: number): NumberFlag {
  return { default: seconds, about: 'length of each measurement' }
}

/**
 * Reads `flags` and `--dir` from the command line of the benchmark `name`. Ends the process after
 * printing the help, or with code 2 if a flag is invalid.
 */
export function readNumberFlags<Name extends string>(
  name: string,
  flags: Readonly<Record<Name, NumberFlag>>
): NumberFlags<Name> {
  const entries = Object.entries<NumberFlag>(flags)
  const line = (usage: string, about: string): string => `  --${usage.padEnd(22)} ${about}`
  const help = [
    `npm run bench -- ${name} [options]`,
    ...entries.map(([flag, { default: value, about }]) => line(`${flag} ${value}`, about)),
    line('dir DIR', 'parent of the data directories (default: the temporary directory)')
  ].join('\n')
  const parse = (args: readonly string[]) => {
    if (args.includes('--help')) return undefined
    const names = [...Object.keys(flags), 'dir']
    const types = Object.fromEntries(names.map((flag) => [flag, { type: 'string' } as const]))
    const texts = parseFlags(args, types, help)
    const numbers = entries.map(([flag, type]) => [flag, parseNumber(flag, type, texts[flag])])
    return { ...Object.fromEntries(numbers), dir: texts.dir } as NumberFlags<Name>
  }
  return parseCommandLine(parse, help) ?? process.exit(0)
}

export function parseNumber(name: string, flag: NumberFlag, text: string | undefined): number {
  if (text === undefined) return flag.default
  const isSeconds = name.endsWith('seconds')
  const { min = isSeconds ? 0.1 : 1 } = flag
  if ((isSeconds ? /^\d+(\.\d+)?$/ : /^\d+$/).test(text) && Number(text) >= min) return Number(text)
  const kind = isSeconds ? 'a number' : 'a whole number'
  throw new UserError(`--${name}: ${kind} of at least ${min}, not ${text}`)
}

export function count(name: string, text: string, max: number): number {
  const value = Number(text)
  if (/^\d+$/.test(text) && value >= 1 && value <= max) return value
  throw new UserError(`--${name}: a whole number from 1 to ${max}, not ${text}`)
}
