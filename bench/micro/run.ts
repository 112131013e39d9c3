import { parseCommandLine, parseFlags, UserError } from '../../cluster/arguments.ts'
import { runInSandbox } from '../../cluster/sandbox.ts'
import { loadHash } from '../../src/base/protocol/partitioning.ts'
import { digits } from '../rig/figures.ts'
import { commitOf, machineLine, machineOf } from '../rig/machine.ts'
import { terminalTable, writeResults } from '../rig/report.ts'
import { authSections } from './auth.ts'
import { codecSections } from './codec.ts'
import { hashSections } from './hash.ts'
import { layoutSections } from './layouts.ts'
import { logSections } from './log.ts'
import type { Section } from './measure.ts'
import { raftSections } from './raft.ts'
import { simulationSections } from './simulation.ts'
import { stateSections } from './state.ts'
import { transportSections } from './transport.ts'

await loadHash()

// `npm run bench -- micro`: measures each component of the write path in isolation.

type Bench = (seconds: number, directory: string) => Section[] | Promise<Section[]>

const BENCHES: Readonly<Record<string, Bench>> = {
  raft: raftSections,
  codec: codecSections,
  layouts: layoutSections,
  state: stateSections,
  hash: hashSections,
  auth: authSections,
  log: logSections,
  transport: transportSections,
  simulation: simulationSections
}
const NAMES = Object.keys(BENCHES).join(',')
const HELP = `npm run bench -- micro [--only ${NAMES}] [--seconds 1] [--json FILE]
  --seconds: for each line of a table`

const FLAGS = {
  only: { type: 'string', default: NAMES },
  seconds: { type: 'string', default: '1' },
  json: { type: 'string' },
  help: { type: 'boolean', default: false }
} as const
const values = parseCommandLine((args) => parseFlags(args, FLAGS, HELP), HELP) ?? process.exit(0)
if (values.help) console.log(HELP)
else await runInSandbox(async (sandbox) => await main(sandbox.directory))

async function main(directory: string): Promise<number> {
  const seconds = Number(values.seconds)
  if (!(seconds > 0)) throw new UserError(`--seconds: more than 0, not ${values.seconds}`)
  const machine = await machineOf(directory)
  console.log(machineLine(machine))
  const sections: Section[] = []
  for (const name of values.only.split(',')) {
    const bench = BENCHES[name]
    if (bench === undefined) throw new UserError(`--only: ${NAMES}, not ${name}`)
    for (const section of await bench(seconds, directory)) {
      sections.push(section)
      show(section)
    }
  }
  if (values.json === undefined) return 0
  const at = new Date().toISOString()
  const results = { format: 1, at, commit: commitOf(), machine, settings: { seconds }, sections }
  writeResults(values.json, results)
  console.log(`written: ${values.json}`)
  return 0
}

function show({ title, columns, rows }: Section): void {
  const table = terminalTable(['', ...columns])
  for (const { name, values: numbers } of rows) table.push([name, ...numbers.map(digits)])
  console.log(`${title}\n${table.toString()}`)
}
