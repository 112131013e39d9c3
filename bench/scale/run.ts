import { writeFileSync } from 'node:fs'
import { parseCommandLine, parseFlags, UserError } from '../../cluster/arguments.ts'
import { loadHash } from '../../src/base/protocol/partitioning.ts'
import { digits, rounded } from '../rig/figures.ts'
import { commitOf } from '../rig/machine.ts'
import { terminalTable, writeResults } from '../rig/report.ts'
import { LargeCluster, type Traffic } from './large-cluster.ts'
import { type Line, plot } from './plot.ts'

await loadHash()

// `npm run bench -- scale`: measures traffic between nodes at several cluster sizes, and recovery
// from the loss of a tenth of the nodes. It is simulated, so results are the same on any machine.

const HELP = `npm run bench -- scale [options]
  --sizes 3x64,10x128,30x512,100x1024   nodes x partitions
  --deaths 10      nodes of one zone that fail permanently in the last cluster
  --rate 20        writes per second per node, for the columns under load
  --json FILE      result file; the chart goes to FILE.svg`

const FLAGS = {
  sizes: { type: 'string', default: '3x64,10x128,30x512,100x1024' },
  deaths: { type: 'string', default: '10' },
  rate: { type: 'string', default: '20' },
  json: { type: 'string' },
  help: { type: 'boolean', default: false }
} as const
const values = parseCommandLine((args) => parseFlags(args, FLAGS, HELP), HELP) ?? process.exit(0)

if (values.help) console.log(HELP)
else await main()

async function main(): Promise<void> {
  const lines: Line[] = []
  const table = terminalTable(
    [
      'nodes',
      'partitions',
      'formed ms',
      'KiB in all',
      'frames idle',
      'KiB',
      'frames loaded',
      'KiB'
    ],
    0
  )
  let last: LargeCluster | undefined
  for (const size of values.sizes.split(',')) {
    const [nodes = 0, partitions = 0] = size.split('x').map(Number)
    if (!(nodes > 0 && partitions > 0)) throw new UserError(`--sizes: such as 3x64, not ${size}`)
    last = new LargeCluster(nodes, partitions)
    const { formedMs, formedBytes } = last.form()
    const idle = last.measure(0)
    const loaded = last.measure(Number(values.rate) * nodes)
    lines.push({ nodes, partitions, formedMs, formedBytes, idle, loaded })
    const forming = [formedMs, rounded(formedBytes / 1024)]
    const running = [idle.frames, kib(idle), loaded.frames, kib(loaded)]
    table.push([nodes, partitions, ...forming, ...running].map(digits))
    console.log(`${nodes} nodes, ${partitions} partitions: measured`)
  }
  console.log(`Per node and second, ${values.rate} writes per node under load\n${table.toString()}`)
  const deaths = Number(values.deaths)
  const recovery = deaths > 0 ? last?.lose(deaths) : undefined
  if (recovery !== undefined) {
    const { servingMs, wholeMs, moved } = recovery
    console.log(`${deaths} nodes died at once: every partition served again after ${servingMs} ms`)
    console.log(
      `all ${moved} lost replicas rebuilt ${wholeMs} ms after the nodes were declared dead`
    )
  }
  if (values.json === undefined) return
  const results = { format: 1, at: new Date().toISOString(), commit: commitOf(), lines, recovery }
  writeResults(values.json, results)
  writeFileSync(values.json.replace(/\.json$/, '.svg'), await plot(lines))
  console.log(`written: ${values.json}`)
}

function kib({ bytes }: Traffic): number {
  return rounded(bytes / 1024)
}
