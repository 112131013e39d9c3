import { parseChoices, parseCommandLine, parseFlags, UserError } from '../../cluster/arguments.ts'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { loadHash } from '../../src/base/protocol/partitioning.ts'
import { whole } from '../rig/figures.ts'
import { machineLine, machineOf } from '../rig/machine.ts'
import { markdown } from '../rig/markdown.ts'
import { EXPERIMENTS } from './experiments.ts'
import { type Row, Testbed } from './testbed.ts'

// `npm run bench -- fairness`: measures how much large jobs delay another client.

const NAMES = Object.keys(EXPERIMENTS) as (keyof typeof EXPERIMENTS)[]
const HELP = `npm run bench -- fairness [options]
  --only ${NAMES.join(',')}
  --scale 1      multiplies the numbers of keys, watches and clients
  --help
Needs Linux. Exit code 1: a call failed.`
const FLAGS = {
  only: { type: 'string', default: NAMES.join(',') },
  scale: { type: 'string', default: '1' },
  help: { type: 'boolean', default: false }
} as const
const HEAD = ['event', 'result', 'p99 ms', 'slowest ms', 'event loop ms']

interface Options {
  readonly only: typeof NAMES
  readonly scale: number
}

function parseOptions(args: readonly string[]): Options | undefined {
  const { only, scale, help } = parseFlags(args, FLAGS, HELP)
  if (!(Number(scale) > 0)) throw new UserError(`--scale must be a positive number; got ${scale}`)
  return help ? undefined : { only: parseChoices('only', only, NAMES), scale: Number(scale) }
}

function cellsOf({ event, result, effect }: Row): string[] {
  const times = [effect?.p99Ms, effect?.slowestMs, effect?.loopMs]
  const failures = effect?.failed ? `; ${effect.failed} calls of the other client failed` : ''
  return [event, result + failures, ...times.map((ms) => (ms === undefined ? '' : whole(ms)))]
}

async function main(sandbox: Sandbox, { only, scale }: Options): Promise<number> {
  await loadHash()
  console.log(machineLine(await machineOf(sandbox.directory)))
  const rows: Row[] = []
  for (const name of only) {
    const { size, run } = EXPERIMENTS[name]
    const testbed = await Testbed.form(sandbox, name)
    for await (const row of run(testbed, Math.ceil(size * scale))) {
      console.error(cellsOf(row).join('  '))
      rows.push(row)
    }
    await testbed.stop()
  }
  console.log(markdown(HEAD, rows.map(cellsOf)))
  return rows.some(({ effect }) => effect?.failed) ? 1 : 0
}

const options = parseCommandLine(parseOptions, HELP)
if (options !== undefined) await runInSandbox((sandbox) => main(sandbox, options))
