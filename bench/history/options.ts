import { parseChoices, parseFlags } from '../../cluster/arguments.ts'
import { FLAGS, FLAGS_HELP, type Options, optionsOf } from '../compare/options.ts'
import { type Load, TRANSACTION_LOADS } from '../load/job.ts'
import { count } from '../rig/flags.ts'

const PARTS = ['cost', 'feed', 'idle', 'snapshot'] as const
const LOADS: readonly Load[] = ['put', ...TRANSACTION_LOADS]

export const SET_HISTORY = ['cluster', 'set', 'history', '24h', '--timeout', '60s'] as const

export interface HistoryOptions extends Options {
  readonly only: readonly (typeof PARTS)[number][]
  readonly sizes: readonly number[]
  readonly loads: readonly Load[]
  readonly idleSeconds: number
  readonly snapshotKeys: number
}

export const HELP = `npm run bench -- history [options]
  --only A,B           some of ${PARTS.join(', ')}
  --nodes 3,6          the sizes of the clusters
  --loads put,txn      any of ${LOADS.join(', ')}
  --idle-seconds 12    how long the idle nodes are observed
  --snapshot-keys N    keys in the snapshot (default: 5000000)
${FLAGS_HELP}`

const HISTORY_FLAGS = {
  ...FLAGS,
  only: { type: 'string', default: PARTS.join() },
  nodes: { type: 'string', default: '3,6' },
  loads: { type: 'string', default: 'put,txn' },
  'idle-seconds': { type: 'string', default: '12' },
  'snapshot-keys': { type: 'string', default: '5000000' }
} as const

export function parseOptions(args: readonly string[]): HistoryOptions | undefined {
  const values = parseFlags(args, HISTORY_FLAGS, HELP)
  if (values.help) return undefined
  return {
    ...optionsOf(values),
    only: parseChoices('only', values.only, PARTS),
    sizes: values.nodes.split(',').map((size) => count('nodes', size, 30)),
    loads: parseChoices('loads', values.loads, LOADS),
    idleSeconds: count('idle-seconds', values['idle-seconds'], 3_600),
    snapshotKeys: count('snapshot-keys', values['snapshot-keys'], 100_000_000)
  }
}
