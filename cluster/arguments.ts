import process from 'node:process'
import { type ParseArgsOptionsConfig, parseArgs } from 'node:util'

/** An error that is printed for the user without a stack trace. */
export class UserError extends Error {
  override readonly name = 'UserError'
}

/** Throws a UserError that includes `help` if a flag is unknown or malformed. */
export function parseFlags<const Options extends ParseArgsOptionsConfig>(
  args: readonly string[],
  options: Options,
  help: string
) {
  try {
    return parseArgs({ args: [...args], options }).values
  } catch (cause) {
    const reason = cause instanceof Error ? cause.message : String(cause)
    throw new UserError(`${reason}\n${help}`, { cause })
  }
}

/** Parses a comma-separated subset of `all`. The result has the order of `all`. */
export function parseChoices<Name extends string>(
  flag: string,
  text: string,
  all: readonly Name[]
): Name[] {
  const names = text.split(',')
  const unknown = names.find((name) => !all.some((one) => one === name))
  if (unknown !== undefined)
    throw new UserError(`--${flag} accepts ${all.join(', ')}; got ${unknown}`)
  return all.filter((one) => names.includes(one))
}

/**
 * Parses the arguments of this process. Prints `help` if `parse` returns undefined, and exits with
 * code 2 if `parse` throws a UserError.
 */
export function parseCommandLine<Options>(
  parse: (args: readonly string[]) => Options | undefined,
  help: string
): Options | undefined {
  let options: Options | undefined
  try {
    options = parse(process.argv.slice(2))
  } catch (error) {
    if (!(error instanceof UserError)) throw error
    console.error(error.message)
    process.exit(2)
  }
  if (options === undefined) console.log(help)
  return options
}
