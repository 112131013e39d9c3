import { parseCommandLine, parseFlags, UserError } from '../../cluster/arguments.ts'

/** A flag that takes a whole number, unless it is a number of seconds. */
export interface NumberFlag {
  readonly default: number
  readonly about: string
  /** Default: 1, or 0.1 for seconds. */
  readonly min?: number
}

/** An optional flag that takes any text. */
type TextFlag = readonly [value: string, about: string]

/** `dir` is the parent of the data directories. */
export type NumberFlags<Name extends string, Text extends string = never> = Readonly<
  Record<Name, number> & Record<Text | 'dir', string | undefined>
>

const DIR_FLAG: TextFlag = [
  'DIR',
  'parent of the data directories (default: the temporary directory)'
]

export const NODES_FLAG: NumberFlag = { default: 3, about: 'nodes, all on this machine' }
export const PARTITIONS_FLAG: NumberFlag = { default: 64, about: 'partitions' }

export function secondsFlag(seconds: number): NumberFlag {
  return { default: seconds, about: 'length of each measurement' }
}

/**
 * Reads `flags`, `textFlags` and `--dir` from the command line of the benchmark `name`. Ends the
 * process after printing the help, or with code 2 if a flag is invalid.
 */
export function readNumberFlags<Name extends string, Text extends string = never>(
  name: string,
  flags: Readonly<Record<Name, NumberFlag>>,
  textFlags?: Readonly<Record<Text, TextFlag>>
): NumberFlags<Name, Text> {
  const textEntries = Object.entries<TextFlag>({ ...textFlags, dir: DIR_FLAG })
  const entries = Object.entries<NumberFlag>(flags)
  const line = (usage: string, about: string): string => `  --${usage.padEnd(22)} ${about}`
  const help = [
    `npm run bench -- ${name} [options]`,
    ...entries.map(([flag, { default: value, about }]) => line(`${flag} ${value}`, about)),
    ...textEntries.map(([flag, [value, about]]) => line(`${flag} ${value}`, about))
  ].join('\n')
  const parse = (args: readonly string[]) => {
    if (args.includes('--help')) return undefined
    const names = [...entries, ...textEntries].map(([flag]) => flag)
    const types = Object.fromEntries(names.map((flag) => [flag, { type: 'string' } as const]))
    const texts = parseFlags(args, types, help)
    const numbers = entries.map(([flag, type]) => [flag, parseNumber(flag, type, texts[flag])])
    return { ...texts, ...Object.fromEntries(numbers) } as NumberFlags<Name, Text>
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
