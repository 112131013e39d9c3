import { CLIENT_SETTINGS, CONSISTENCY } from './client-settings.ts'
import { START_SETTINGS } from './node/start-settings.ts'
import type { CommandResult, Invocation, StreamedResult } from './result.ts'
import type { OptionSpec, Setting, SettingValues, Sources } from './settings.ts'

interface CommandSpec {
  /** The words that follow `keymesh`, such as `get` or `cluster nodes`. */
  readonly name: string
  /** The positional arguments. Optional ones are in brackets. */
  readonly args?: readonly (readonly [name: string, help: string])[]
  readonly summary: string
  /** The help text, wrapped at 80 columns. Indented lines are printed unchanged. */
  readonly description: string
  /** See `OptionSpec`. The default is `CLIENT_SETTINGS`. */
  readonly settings?: readonly Setting[]
  readonly flags?: readonly Setting[]
  /** The headings of the help, each with its settings. Any other setting goes below the last. */
  readonly settingSections?: Readonly<Record<string, readonly Setting[]>>
  /** Shell commands, each with an optional `#` comment. */
  readonly examples: readonly string[]
}

export interface ClientCommand extends CommandSpec {
  readonly kind?: 'client'
  /** Whether all data of a cluster may pass through it. It then collects garbage more often. */
  readonly copiesData?: boolean
  run(invocation: Invocation): Promise<CommandResult | StreamedResult>
}

/** A command that runs a node until it is stopped, and prints its own output. */
export interface NodeCommand extends CommandSpec {
  readonly kind: 'node'
  run(values: SettingValues, sources: Sources): Promise<void>
}

export interface LocalCommand extends CommandSpec {
  readonly kind: 'local'
  run(values: SettingValues, args: readonly string[]): Promise<CommandResult | StreamedResult>
}

export type CliCommand = ClientCommand | NodeCommand | LocalCommand

const CONFIG_FILE_SETTINGS: readonly Setting[] = [
  ...START_SETTINGS,
  ...CLIENT_SETTINGS,
  CONSISTENCY
]

export function optionsOf({ settings = CLIENT_SETTINGS, flags = [] }: CliCommand): OptionSpec {
  return { settings, flags, fileSettings: CONFIG_FILE_SETTINGS }
}
