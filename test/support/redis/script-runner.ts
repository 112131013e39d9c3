import { type MeasureUsage, measureNothing } from '../../../src/base/platform/resource-usage.ts'
import { fail } from '../../../src/interfaces/redis/engine/arguments.ts'
import { DATA_COMMANDS } from '../../../src/interfaces/redis/engine/command-table.ts'
import type { CallContext } from '../../../src/interfaces/redis/evaluation/context.ts'
import { scriptCommands } from '../../../src/interfaces/redis/scripting/commands.ts'

/**
 * Returns a function that runs a scripting command. By default, `redis.call` returns its arguments.
 */
export function scriptRunner(
  elapsedMs = () => 0,
  measure: MeasureUsage = measureNothing,
  run: CallContext['run'] = (argv) => argv
) {
  const commands = new Map(scriptCommands(measure).map((command) => [command.name, command]))
  const entries = new Map<string, string | undefined>()
  const read = (name: string) => entries.get(name)
  const write = (name: string, value: string | undefined) => void entries.set(name, value)
  const context: CallContext = {
    database: 0,
    random: () => 0,
    catalog: { cached: read, read, ensure: write, pin: write, write },
    scriptMsMax: 300,
    checkPace: () => {},
    elapsedMs,
    commandOf: (name) => commands.get(name) ?? DATA_COMMANDS.get(name),
    run,
    abort: fail
  }
  return (...argv: string[]) => commands.get(argv[0] as string)?.run({ ...context }, argv)
}
