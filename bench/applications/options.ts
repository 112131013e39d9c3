import { parseChoices, parseFlags } from '../../cluster/arguments.ts'
import { type NumberFlag, PARTITIONS_FLAG, parseNumber, secondsFlag } from '../rig/flags.ts'
import { parseSubjects, SUBJECT_KINDS, type SubjectChoice } from '../ycsb/options.ts'
import { LAYOUTS, type LayoutName } from './application.ts'
import { APPLICATIONS, type ApplicationName } from './applications.ts'

export interface Options extends SubjectChoice {
  readonly application: ApplicationName
  readonly sizes: Readonly<Record<string, number>>
  /** The shares of the chosen kinds of transaction. */
  readonly mix: Readonly<Record<string, number>>
  readonly layouts: readonly LayoutName[]
  readonly nodes: number
  readonly partitions: number
  readonly inFlight: number
  readonly warmSeconds: number
  readonly rounds: number
  readonly seconds: number
  readonly directory: string | undefined
  readonly json: string | undefined
}

const LAYOUT_NAMES = Object.keys(LAYOUTS) as LayoutName[]

const NUMBERS = {
  nodes: { default: 3, about: 'nodes of each subject, all on this machine' },
  partitions: PARTITIONS_FLAG,
  'in-flight': { default: 32, about: 'concurrent transactions' },
  'warm-seconds': { default: 30, about: 'the load on each subject before the first round' },
  rounds: { default: 5, about: 'measurements of each subject' },
  seconds: secondsFlag(10)
} as const satisfies Record<string, NumberFlag>

export function helpOf(application: ApplicationName): string {
  const { sizes, mix } = APPLICATIONS[application]
  const numbers = Object.entries<NumberFlag>({ ...sizes, ...NUMBERS })
  const lines: [usage: string, about: string][] = [
    ['subjects LIST', `of ${SUBJECT_KINDS.join(', ')} (default: all that are available)`],
    ['commit COMMIT', 'also measure this commit, with its own client'],
    [`keys ${LAYOUT_NAMES}`, 'a KeyMesh cluster without tags, and one with them'],
    ['transactions LIST', `of ${Object.keys(mix).join(', ')} (default: all)`],
    ...numbers.map(([name, flag]): [string, string] => [`${name} ${flag.default}`, flag.about]),
    ['dir DIR', 'parent of the data directories (default: the temporary directory)'],
    ['json FILE', 'also write every measurement to FILE']
  ]
  const flags = lines.map(([usage, about]) => `  --${usage.padEnd(19)}${about}`)
  return [`npm run bench -- ${application} [options]`, ...flags].join('\n')
}

/** Undefined for `--help`. Throws a UserError if an option is invalid. */
export function parseOptions(
  application: ApplicationName,
  args: readonly string[]
): Options | undefined {
  if (args.includes('--help')) return undefined
  const { sizes, mix } = APPLICATIONS[application]
  const names = ['subjects', 'commit', 'keys', 'transactions', 'dir', 'json']
  names.push(...Object.keys(sizes), ...Object.keys(NUMBERS))
  const types = Object.fromEntries(names.map((name) => [name, { type: 'string' } as const]))
  const flags = parseFlags(args, types, helpOf(application))
  const number = (name: keyof typeof NUMBERS) => parseNumber(name, NUMBERS[name], flags[name])
  const allKinds = Object.keys(mix)
  const kinds = parseChoices('transactions', flags.transactions ?? allKinds.join(), allKinds)
  return {
    ...parseSubjects(flags.subjects, flags.commit),
    application,
    sizes: Object.fromEntries(
      Object.entries(sizes).map(([name, flag]) => [name, parseNumber(name, flag, flags[name])])
    ),
    mix: Object.fromEntries(Object.entries(mix).filter(([kind]) => kinds.includes(kind))),
    layouts: parseChoices('keys', flags.keys ?? LAYOUT_NAMES.join(), LAYOUT_NAMES),
    nodes: number('nodes'),
    partitions: number('partitions'),
    inFlight: number('in-flight'),
    warmSeconds: number('warm-seconds'),
    rounds: number('rounds'),
    seconds: number('seconds'),
    directory: flags.dir,
    json: flags.json
  }
}
