import type { LogLevel } from '../../platform/logger.ts'
import { NODE_DEFAULTS } from '../../server/limits.ts'
import type { NodeOptions } from '../../server/options.ts'
import {
  choice,
  count,
  duration,
  flag,
  list,
  path,
  readClusterKey,
  readSecret,
  type Setting,
  type SettingValues,
  type Sources,
  setting
} from '../settings.ts'

export const LOG_LEVELS: readonly LogLevel[] = ['fatal', 'error', 'warn', 'info', 'debug', 'trace']

export const DATA = path('data', 'DIR', `everything the node keeps (default ${NODE_DEFAULTS.data})`)

export const HTTP = setting('http', 'HOST:PORT', `HTTP API, or off (default ${NODE_DEFAULTS.http})`)
export const LOG_LEVEL = choice('logLevel', LOG_LEVELS, 'of the log on stderr (default info)')

/** Every flag of `keymesh start`; docs/operations.md explains them. */
export const START_SETTINGS: readonly Setting[] = [
  DATA,
  list('listen', 'MULTIADDR', `libp2p listen address (default ${NODE_DEFAULTS.listen})`),
  list('announce', 'MULTIADDR', 'address told to others (default: what it listens on)'),
  list('seed', 'MULTIADDR', 'a node to find the mesh through'),
  flag(
    'bootstrap',
    'form a new cluster; auto: on all nodes, together with those at the seeds; else on exactly one',
    ['auto']
  ),
  count('expect', 'N', 'with --bootstrap, not auto: form it once N nodes have joined (default 1)'),
  count(
    'replicas',
    'N',
    `replication factor, set at bootstrap (default ${NODE_DEFAULTS.replicas})`
  ),
  count(
    'partitions',
    'P',
    `a power of two, set at bootstrap (default ${NODE_DEFAULTS.partitions})`
  ),
  HTTP,
  path('httpTokenFile', 'FILE', 'file with the bearer token HTTP callers must send'),
  setting('zone', 'NAME', 'failure domain; replicas spread over zones'),
  path('clusterKeyFile', 'FILE', 'file with the pre-shared key of the cluster (64 hex digits)'),
  flag('insecure', 'allow to listen beyond loopback without key or token'),
  count(
    'slowMs',
    'MS',
    `log requests that take so long; 0: none (default ${NODE_DEFAULTS.slowMs})`
  ),
  duration('startTimeout', 'for addresses, ports and files that are not there yet (default 2m)'),
  LOG_LEVEL
]

/** Longer than a machine takes to get its addresses, or a process before this one to end. */
const START_TIMEOUT_MS = 120_000

export interface StartSettings {
  readonly node: NodeOptions
  readonly logLevel: LogLevel
  /** How long to wait for what a start needs. */
  readonly timeoutMs: number
}

/** What `given` means to the process, whatever its files say. */
export function processSettings(values: SettingValues): Omit<StartSettings, 'node'> {
  return {
    logLevel: (values.get('logLevel') as LogLevel | undefined) ?? 'info',
    timeoutMs: (values.get('startTimeout') as number | undefined) ?? START_TIMEOUT_MS
  }
}

/** What `given` means to a node. Reads the files it names. Throws InvalidOptions. */
export function startSettings(values: SettingValues, sources: Sources): StartSettings {
  const text = (name: string): string | undefined => values.get(name) as string | undefined
  const items = (name: string) => values.get(name) as readonly string[] | undefined
  const number = (name: string) => values.get(name) as number | undefined
  const tokenFile = text('httpTokenFile')
  const token = tokenFile === undefined ? undefined : readSecret('http-token-file', tokenFile)
  const node: NodeOptions = {
    data: text('data') ?? NODE_DEFAULTS.data,
    ...optional('listen', items('listen')),
    ...optional('announce', items('announce')),
    ...optional('seeds', items('seed')),
    ...optional('bootstrap', values.get('bootstrap') as NodeOptions['bootstrap']),
    ...optional('expect', number('expect')),
    ...optional('replicas', number('replicas')),
    ...optional('partitions', number('partitions')),
    ...optional('http', text('http')),
    ...optional('httpToken', token),
    ...optional('zone', text('zone')),
    ...optional('slowMs', number('slowMs')),
    ...optional('clusterKey', readClusterKey(values, sources)),
    ...optional('insecure', values.get('insecure') as boolean | undefined)
  }
  return { node, ...processSettings(values) }
}

function optional<N extends string, V>(name: N, value: V | undefined): { [K in N]?: V } {
  return (value === undefined ? {} : { [name]: value }) as { [K in N]?: V }
}
