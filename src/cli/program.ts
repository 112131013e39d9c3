import { Command, type CommanderError, Option } from 'commander'
import { InvalidOptions } from '../server/options.ts'
import { CLIENT_SETTINGS } from './client-settings.ts'
import type { CliCommand } from './commands.ts'
import { kebab, type Setting, type Sources } from './settings.ts'

/** Runs `command` with its words and flags. */
export type Runner = (
  command: CliCommand,
  args: readonly string[],
  flags: Sources['flags']
) => Promise<void>

const SETTINGS_HELP = `
Every option is also KEYMESH_ + its name in the environment, as KEYMESH_CLUSTER_KEY_FILE, and a name
in the JSON file of --config. KEYMESH_CLUSTER_KEY holds the key itself. Flags beat the environment,
which beats the file.`
const EXIT_CODES_HELP = `
Exit codes: 0 done, 1 no (absent, a condition that does not hold, a status with partitions that have
no leader), 2 wrong use, 3 unavailable, or others are at it all the time, 4 a write whose outcome is
unknown.`

/**
 * The command line as a whole. Parsing it throws InvalidOptions where it makes no sense, and
 * CommanderError where help was shown: with exit code 0 if it was asked for.
 */
export function buildProgram(
  {
    commands,
    groups
  }: { commands: readonly CliCommand[]; groups: Readonly<Record<string, string>> },
  version: string,
  run: Runner
): Command {
  const program = new Command('keymesh').description('A distributed key-value store.')
  program.version(version).enablePositionalOptions()
  // What is wrong is told by whoever catches the error, as text or as JSON.
  program.configureOutput({ outputError: () => {} }).exitOverride(usageErrorHandler(program))
  addOptions(program, CLIENT_SETTINGS)
  program.addHelpText('after', `${SETTINGS_HELP}\n${EXIT_CODES_HELP}`)
  for (const [name, summary] of Object.entries(groups)) {
    addOptions(addSubcommand(program, name).description(summary), CLIENT_SETTINGS)
  }
  for (const command of commands) addCommand(program, command, run)
  return program
}

function addCommand(program: Command, command: CliCommand, run: Runner): void {
  const names = command.name.split(' ')
  const group = names.length === 1 ? undefined : names[0]
  const parent = program.commands.find((candidate) => candidate.name() === group) ?? program
  const subcommand = addSubcommand(parent, names.at(-1) as string).description(command.summary)
  for (const [name, help] of command.args) {
    subcommand.argument(name.startsWith('[') ? name : `<${name}>`, help)
  }
  const { flags, settings } = command.options
  addOptions(subcommand, [...flags, ...settings])
  const flagNames = flags.map(({ name }) => `--${kebab(name)}`).join(', ')
  const except = flagNames === '' ? '' : `\nNot so ${flagNames}: they are for one call.`
  const examples = `\nExamples:\n${command.examples.map((line) => `  ${line}`).join('\n')}\n`
  subcommand.addHelpText(
    'after',
    `${examples}${SETTINGS_HELP}${except}${command.kind === 'node' ? '' : `\n${EXIT_CODES_HELP}`}`
  )
  subcommand.action(async () => {
    await run(command, subcommand.args, collectFlags(subcommand))
  })
}

function addSubcommand(parent: Command, name: string): Command {
  const command = parent.command(name)
  return command.exitOverride(usageErrorHandler(command))
}

function addOptions(command: Command, settings: readonly Setting[]): void {
  for (const { name, kind, value = '', help, choices } of settings) {
    const choiceList = choices === undefined ? '' : ` [${choices.join('|')}]`
    const flags = `--${kebab(name)}${kind === 'switch' ? choiceList : ` <${value}>`}`
    const option = new Option(flags, help)
    // To commander --no-wait would be the opposite of --wait, which is another option.
    option.negate = false
    if (kind === 'list') option.argParser(appendItem)
    command.addOption(option)
  }
  command.option('--config <FILE>', 'JSON file of settings, by their names in camelCase')
}

function appendItem(item: string, before: readonly string[] | undefined): readonly string[] {
  return [...(before ?? []), item]
}

/** Those before the name of the command count, too; those after it are stronger. */
function collectFlags(command: Command): Sources['flags'] {
  const outer = command.parent === null ? {} : collectFlags(command.parent)
  return { ...outer, ...command.opts() }
}

function usageErrorHandler(command: Command): (error: CommanderError) => never {
  return (error) => {
    if (error.exitCode === 0 || error.code === 'commander.help') throw error
    const problem = error.message.replace(/^error: /, '').replace(/\.?\s*$/, '')
    const dashes =
      error.code === 'commander.unknownOption' && command.registeredArguments.length > 0
        ? 'words that begin with - come after --, '
        : ''
    throw new InvalidOptions(`${problem}; ${dashes}see ${fullName(command)} --help`)
  }
}

function fullName(command: Command): string {
  return command.parent === null ? command.name() : `${fullName(command.parent)} ${command.name()}`
}
