import { TIMEOUT_MS_DEFAULT, TIMEOUT_MS_MAX } from '../protocol/limits.ts'
import { InvalidOptions } from '../server/options.ts'
import {
  choice,
  duration,
  flag,
  list,
  path,
  readClusterKey,
  type Setting,
  type SettingValues,
  type Sources
} from './settings.ts'

export const JSON_OUTPUT = flag('json', 'one line of JSON on stdout, errors too')

/** What every command that talks to a cluster can be told. */
export const CLIENT_SETTINGS: readonly Setting[] = [
  list('seed', 'MULTIADDR', 'a node to find the cluster through (default /ip4/127.0.0.1/tcp/7101)'),
  path('clusterKeyFile', 'FILE', 'file with the pre-shared key of the cluster (64 hex digits)'),
  duration('timeout', 'for connecting, and again for the call, as 500ms, 10s, 5m (default 5s)'),
  flag('noWait', 'fail at once if no node can be reached, in place of trying until --timeout'),
  JSON_OUTPUT
]

/** Of commands that read values. */
export const CONSISTENCY = choice(
  'consistency',
  ['strong', 'session', 'eventual'],
  'how new the answer must be (default strong)'
)

/** How a command reaches its cluster. */
export interface ConnectionSettings {
  /** Undefined: the client's own default. */
  readonly seeds: readonly string[] | undefined
  readonly clusterKey: string | undefined
  readonly timeoutMs: number
  /** It tries again until `timeoutMs` while no node can be reached. */
  readonly waits: boolean
  /** Nothing but the answer is written: a program reads it. */
  readonly isQuiet: boolean
}

/** Reads the files that `given` names. Throws InvalidOptions. */
export function readConnectionSettings(
  values: SettingValues,
  sources: Sources
): ConnectionSettings {
  const timeoutMs = (values.get('timeout') as number | undefined) ?? TIMEOUT_MS_DEFAULT
  if (!(timeoutMs >= 1 && timeoutMs <= TIMEOUT_MS_MAX)) {
    throw new InvalidOptions(`timeout: must be from 1ms to ${TIMEOUT_MS_MAX / 60_000}m`)
  }
  return {
    seeds: values.get('seed') as readonly string[] | undefined,
    clusterKey: readClusterKey(values, sources),
    timeoutMs,
    waits: values.get('noWait') !== true,
    isQuiet: values.get('json') === true
  }
}
