import { parseChoices, parseFlags, UserError } from '../../cluster/arguments.ts'

export type Experiment = 'failover' | 'frozen' | 'silent-link' | 'stop'

export interface Options {
  readonly only: readonly Experiment[]
  readonly nodes: number
  readonly partitions: number
  readonly kills: number
  readonly directory: string | undefined
  readonly json: string | undefined
}

export const HELP = `npm run bench -- faults [options]
  --only failover,frozen,silent-link,stop
  --nodes 3  --partitions 64
  --kills 12               SIGKILLs, sent to each node in turn; as many freezes and silent links
  --dir DIR                parent of the data directories (default: the temporary directory)
  --json FILE              result file
  --quick                  a short smoke test
  --help`

const EXPERIMENTS: readonly Experiment[] = ['failover', 'frozen', 'silent-link', 'stop']

const FLAGS = {
  only: { type: 'string', default: EXPERIMENTS.join(',') },
  nodes: { type: 'string' },
  partitions: { type: 'string' },
  kills: { type: 'string' },
  dir: { type: 'string' },
  json: { type: 'string' },
  quick: { type: 'boolean', default: false },
  help: { type: 'boolean', default: false }
} as const

/** Returns undefined for `--help`. Throws Refused for an invalid option. */
export function parseOptions(args: readonly string[]): Options | undefined {
  const values = parseFlags(args, FLAGS, HELP)
  if (values.help) return undefined
  const number = (name: string, text: string | undefined, usual: number, max = 10_000): number => {
    const value = Number(text ?? usual)
    if (Number.isInteger(value) && value >= 1 && value <= max) return value
    throw new UserError(`--${name}: a whole number from 1 to ${max}, not ${text}`)
  }
  const { quick } = values
  return {
    only: parseChoices('only', values.only, EXPERIMENTS),
    nodes: number('nodes', values.nodes, 3, 9),
    partitions: number('partitions', values.partitions, 64, 4_096),
    kills: number('kills', values.kills, quick ? 2 : 12),
    directory: values.dir,
    json: values.json
  }
}
