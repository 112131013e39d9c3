import { Command, type CommanderError, type Help, Option } from 'commander'
import { InvalidOptions } from '../node/options.ts'
import { CLIENT_SETTINGS } from './client-settings.ts'
import { type CliCommand, optionsOf } from './command-spec.ts'
import { CONFIG, kebab, type Setting, type Sources } from './settings.ts'

export type Runner = (
  command: CliCommand,
  args: readonly string[],
  flags: Sources['flags']
) => Promise<void>

interface Catalogue {
  readonly commands: readonly CliCommand[]
  /** The summary of each word that has subcommands. */
  readonly groups: Readonly<Record<string, string>>
  /** The headings of the main help, each with the commands and groups below it. */
  readonly sections: Readonly<Record<string, readonly string[]>>
}

const SETTINGS_HELP = `
Settings can also come from the environment (--cluster-key-file is
KEYMESH_CLUSTER_KEY_FILE) or from the --config file ("clusterKeyFile"). Flags
override the environment, which overrides the file. KEYMESH_CLUSTER_KEY and
KEYMESH_TOKEN hold the secrets themselves. A TIME needs a unit, as in 500ms,
10s, 5m, 1h30m or 7d.`
const EXIT_CODES_HELP = `
Exit codes:
  0   success
  1   negative answer, such as a missing key or a failed condition
  2   invalid arguments or settings
  3   the cluster is unavailable or too busy
  4   a write may or may not have been applied; read the key to find out
  70  internal error or local I/O error`

/** Each row has the names that other tools give to the same command. */
const SYNONYMS: readonly (readonly string[])[] = [
  ['put', 'set', 'write', 'insert', 'upload'],
  ['get', 'read', 'cat', 'download'],
  ['delete', 'remove', 'rm', 'del', 'unset', 'unlink'],
  ['list', 'ls', 'scan', 'keys', 'range'],
  ['add', 'create', 'new'],
  ['watch', 'subscribe', 'tail'],
  ['status', 'info', 'ping', 'health'],
  ['start', 'serve', 'server', 'run']
]

/**
 * Builds the parser. Parsing throws InvalidOptions for a usage error, and CommanderError after
 * printing the help (with exit code 0 if the user requested it).
 */
export function buildProgram(
  { commands, groups, sections }: Catalogue,
  version: string,
  run: Runner
): Command {
  const program = new Command('keymesh')
  program.description('A distributed key-value store. Run "keymesh dev" to try it.')
  program.version(version).enablePositionalOptions()
  // main.ts prints errors itself, as text or JSON.
  program.configureOutput({ outputError: () => {} }).exitOverride(usageErrorHandler(program))
  addSettings(program, CLIENT_SETTINGS)
  program.addHelpText('after', `${SETTINGS_HELP}\n${EXIT_CODES_HELP}`)
  for (const [name, summary] of Object.entries(groups)) {
    addSettings(addSubcommand(program, name).description(summary), CLIENT_SETTINGS)
  }
  for (const command of commands) addCommand(program, command, run)
  // Only now, because a new subcommand inherits this configuration.
  return program.configureHelp({ formatHelp: (_, help) => formatMainHelp(program, sections, help) })
}

/** Unlike commander's own layout, this begins with the commands. */
function formatMainHelp(program: Command, sections: Catalogue['sections'], help: Help): string {
  const format = (heading: string, rows: readonly (readonly [string, string])[]): string[] => {
    const width = Math.max(...rows.map(([term]) => term.length))
    const items = rows.map(([term, text]) => help.formatItem(term, width, text, help))
    return help.formatItemList(heading, items, help)
  }
  const summaries = new Map(
    program.commands.map((command) => [command.name(), help.subcommandDescription(command)])
  )
  const width = Math.max(...[...summaries.keys()].map(({ length }) => length))
  const options = Map.groupBy(help.visibleOptions(program), (one) => one.helpGroupHeading)
  return [
    'Usage: keymesh COMMAND [options]\n',
    program.description(),
    'Run "keymesh COMMAND --help" for the options of a command, and for examples.\n',
    ...Object.entries(sections).flatMap(([heading, names]) =>
      format(
        heading,
        names.map((name) => [name.padEnd(width), summaries.get(name) ?? ''])
      )
    ),
    ...[...options].flatMap(([heading = 'Options:', members]) =>
      format(
        heading,
        members.map((option) => [help.optionTerm(option), help.optionDescription(option)])
      )
    )
  ].join('\n')
}

function addCommand(program: Command, command: CliCommand, run: Runner): void {
  const names = command.name.split(' ')
  const group = names.length === 1 ? undefined : names[0]
  const parent = program.commands.find((candidate) => candidate.name() === group) ?? program
  const subcommand = addSubcommand(parent, names.at(-1) as string)
  subcommand.summary(command.summary).description(command.description)
  for (const [name, help] of command.args ?? []) {
    subcommand.argument(name.startsWith('[') ? name : `<${name}>`, help)
  }
  const { flags, settings } = optionsOf(command)
  for (const flag of flags) subcommand.addOption(toOption(flag))
  addSettings(subcommand, settings, command.settingSections)
  const examples = command.examples.map((line) => `  ${line}\n`).join('')
  subcommand.addHelpText('after', `\nExamples:\n${examples}${SETTINGS_HELP}`)
  refuseRepeatedFlags(subcommand, flags)
  subcommand.action(async () => {
    await run(command, subcommand.args, collectFlags(subcommand))
  })
}

/** Commander would keep only the last value of a repeated flag. */
function refuseRepeatedFlags(command: Command, flags: readonly Setting[]): void {
  for (const { name } of flags.filter(({ kind }) => !isRepeatable(kind))) {
    const values = new Set<unknown>()
    command.on(`option:${kebab(name)}`, (value) => values.add(value))
    command.hook('preAction', () => {
      if (values.size > 1)
        throw new InvalidOptions(
          `--${kebab(name)} was given more than once; run the command once for each value`
        )
    })
  }
}

const isRepeatable = (kind: Setting['kind']): boolean => kind === 'list' || kind === 'texts'

function addSubcommand(parent: Command, name: string): Command {
  const command = parent.command(name)
  return command.exitOverride(usageErrorHandler(command))
}

function addSettings(
  command: Command,
  settings: readonly Setting[],
  sections: CliCommand['settingSections'] = {}
): void {
  const entries = Object.entries(sections)
  const otherwise = entries.at(-1)?.[0] ?? 'Settings:'
  for (const setting of [...settings, CONFIG]) {
    const heading = entries.find(([, members]) => members.includes(setting))?.[0]
    command.addOption(toOption(setting).helpGroup(heading ?? otherwise))
  }
}

function toOption({ name, kind, value = '', help, choices }: Setting): Option {
  const choiceList = choices === undefined ? '' : ` [${choices.join('|')}]`
  const flags = `--${kebab(name)}${kind === 'switch' ? choiceList : ` <${value}>`}`
  const option = new Option(flags, kind === 'choice' ? `${help}: ${choices?.join(', ')}` : help)
  // Commander would treat --no-wait as the negation of --wait, which is an unrelated option.
  option.negate = false
  return isRepeatable(kind) ? option.argParser(appendItem) : option
}

function appendItem(item: string, before: readonly string[] | undefined): readonly string[] {
  return [...(before ?? []), item]
}

/** Merges the flags given before and after the command name. The later flags take precedence. */
function collectFlags(command: Command): Sources['flags'] {
  const outer = command.parent === null ? {} : collectFlags(command.parent)
  return { ...outer, ...command.opts() }
}

function usageErrorHandler(command: Command): (error: CommanderError) => never {
  return (error) => {
    if (error.exitCode === 0 || error.code === 'commander.help') throw error
    // Commander lists surplus arguments, which may be secrets.
    const message = error.message.replace(/^(error: too many arguments.*? but got \d+):.*/s, '$1')
    const problem =
      suggestSynonym(command, error) ?? message.replace(/^error: /, '').replace(/\.?\s*$/, '')
    const dashes =
      error.code === 'commander.unknownOption' && command.registeredArguments.length > 0
        ? 'write "--" before an argument that begins with "-", or '
        : ''
    throw new InvalidOptions(`${problem}; ${dashes}see ${fullName(command)} --help`)
  }
}

/** Commander suggests by spelling alone, which leads from `set` to `get`. */
function suggestSynonym({ args, commands }: Command, { code }: CommanderError): string | undefined {
  if (code !== 'commander.unknownCommand') return undefined
  const [typed = ''] = args
  const synonyms = SYNONYMS.find((names) => names.includes(typed.toLowerCase()))
  const meant = synonyms?.find((name) => commands.some((command) => command.name() === name))
  return meant && `unknown command '${typed}' (Did you mean ${meant}?)`
}

function fullName(command: Command): string {
  return command.parent === null ? command.name() : `${fullName(command.parent)} ${command.name()}`
}
