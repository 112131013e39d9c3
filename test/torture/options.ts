import { parseFlags, UserError } from '../../cluster/arguments.ts'
import { FAULTS } from './faults/all.ts'
import type { Fault } from './faults/fault.ts'
import { JepsenFile } from './jepsen.ts'

export interface Options {
  readonly minutes: number
  readonly only: readonly Fault[]
  readonly seed: string
  /** 0 chooses 3 or 5 at random. */
  readonly nodes: number
  /** Undefined selects namespaces if they are available. */
  readonly network: 'namespaces' | 'proxies' | undefined
  readonly directory: string | undefined
  readonly jepsen: JepsenFile | undefined
  /** The file for the plot of a soak test. */
  readonly soak: string | undefined
}

export const HELP = `npm run torture -- [options]
  --minutes 10             duration; the last round runs to completion
  --only A,B               faults to inject: ${FAULTS.map(({ name }) => name).join(', ')}
  --seed TEXT              the same seed injects the same faults in the same order
  --nodes N                3 to 6 (default: 3 or 5)
  --network KIND           namespaces (needs root or user namespaces) or proxies (needs Linux)
  --dir DIR                parent of the data directories (default: the temporary directory)
  --jepsen FILE            also write the list-append history in Jepsen's format, for Elle
  --soak FILE.svg          keep one cluster of five nodes, and plot its use of resources
  --help
Exit code 1 means that an anomaly was found. Data, logs and histories are then preserved.`

const FLAGS = {
  minutes: { type: 'string', default: '10' },
  only: { type: 'string' },
  seed: { type: 'string', default: '1' },
  nodes: { type: 'string', default: '0' },
  network: { type: 'string' },
  dir: { type: 'string' },
  jepsen: { type: 'string' },
  soak: { type: 'string' },
  help: { type: 'boolean', default: false }
} as const

/** Returns undefined for --help. Throws a UserError for invalid options. */
export function parseOptions(args: readonly string[]): Options | undefined {
  const { help, ...values } = parseFlags(args, FLAGS, HELP)
  if (help) return undefined
  const { network } = values
  const minutes = Number(values.minutes)
  if (!(minutes > 0 && minutes <= 10_000))
    throw new UserError(`--minutes must be above 0 and at most 10000; got ${values.minutes}`)
  const nodes = Number(values.nodes)
  if (![0, 3, 4, 5, 6].includes(nodes))
    throw new UserError(`--nodes must be from 3 to 6; got ${values.nodes}`)
  if (network !== undefined && network !== 'namespaces' && network !== 'proxies') {
    throw new UserError(`--network must be namespaces or proxies; got ${network}`)
  }
  const { only, seed, dir: directory, soak } = values
  if (soak !== undefined && (only !== undefined || nodes !== 0))
    throw new UserError('--soak has its own faults and five nodes; omit --only and --nodes')
  const jepsen = values.jepsen === undefined ? undefined : new JepsenFile(values.jepsen)
  return { minutes, only: parseFaults(only), seed, nodes, network, directory, jepsen, soak }
}

function parseFaults(text: string | undefined): readonly Fault[] {
  if (text === undefined) return FAULTS
  return text.split(',').map((name) => {
    const found = FAULTS.find((fault) => fault.name === name)
    if (found !== undefined) return found
    throw new UserError(`--only accepts ${FAULTS.map((one) => one.name).join(', ')}; got ${name}`)
  })
}
