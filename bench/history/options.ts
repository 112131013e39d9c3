import { parseChoices, parseFlags } from '../../cluster/arguments.ts'
import { FLAGS, FLAGS_HELP, type Options, optionsOf } from '../compare/options.ts'
import { type Load, TRANSACTION_LOADS } from '../load/job.ts'
import { count } from '../rig/flags.ts'

const PARTS = ['cost', 'feed'] as const
const LOADS: readonly Load[] = ['put', ...TRANSACTION_LOADS]

export const SET_HISTORY = ['cluster', 'set', 'history', '24h', '--timeout', '60s'] as const

export interface HistoryOptions extends Options {
  readonly only: readonly (typeof PARTS)[number][]
  readonly sizes: readonly number[]
  readonly loads: readonly Load[]
}

export const HELP = `npm run bench -- history [options]
  --only A,B           some of ${PARTS.join(', ')}
  --nodes 3,6          the sizes of the clusters
  --loads put,txn      any of ${LOADS.join(', ')}
${FLAGS_HELP}`

const HISTORY_FLAGS = {
  ...FLAGS,
  only: { type: 'string', default: PARTS.join() },
  nodes: { type: 'string', default: '3,6' },
  loads: { type: 'string', default: 'put,txn' }
} as const

export function parseOptions(args: readonly string[]): HistoryOptions | undefined {
  const values = parseFlags(args, HISTORY_FLAGS, HELP)
  if (values.help) return undefined
  return {
    ...optionsOf(values),
    only: parseChoices('only', values.only, PARTS),
    sizes: values.nodes.split(',').map((size) => count('nodes', size, 30)),
    loads: parseChoices('loads', values.loads, LOADS)
  }
}
