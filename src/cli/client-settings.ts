import { TIMEOUT_MS_DEFAULT, TIMEOUT_MS_MAX } from '../base/protocol/limits.ts'
import { InvalidOptions } from '../node/options.ts'
import {
  choice,
  duration,
  flag,
  list,
  path,
  readSecretSetting,
  type Setting,
  type SettingValues,
  type Sources,
  setting
} from './settings.ts'

export const JSON_OUTPUT = flag('json', 'print results and errors as JSON on standard output')

export const YES = flag('yes', 'do not ask for confirmation')

export const CLIENT_SETTINGS: readonly Setting[] = [
  list(
    'seed',
    'ADDRESS',
    'node to connect to, as HOST:PORT, multiaddr or URL (default 127.0.0.1:7101, or port ' +
      '7201 if a token is set)'
  ),
  path('tokenFile', 'FILE', 'file with the token of a user'),
  path('clusterKeyFile', 'FILE', 'file with the pre-shared key of the cluster (64 hex digits)'),
  path('ca', 'FILE', 'certificate of the CA to trust for an https:// seed (PEM)'),
  path('clientCert', 'FILE', 'certificate to present to an https:// seed (PEM)'),
  path('clientKey', 'FILE', 'private key of --client-cert (PEM)'),
  duration('timeout', 'time limit for connecting and for each request, up to 10m (default 5s)'),
  flag('noWait', 'fail immediately if no node is reachable, instead of retrying until --timeout'),
  JSON_OUTPUT
]

export const CONSISTENCY = choice(
  'consistency',
  ['strong', 'session', 'eventual'],
  'how up to date the read must be (default strong)'
)

/** A moment is exact, so it satisfies any consistency from the environment or the file. */
export const READ_AT: Setting = {
  ...setting(
    'at',
    'WHEN',
    'read this moment of the history: 10m, a time with its zone, or a cursor'
  ),
  excludes: CONSISTENCY.name
}

export interface ConnectionSettings {
  /** If undefined, the client library connects to its default seed address. */
  readonly seeds: readonly string[] | undefined
  readonly clusterKey: string | undefined
  readonly token?: string | undefined
  /** The paths of the PEM files for `https://` seeds. */
  readonly tls?: Readonly<Record<'ca' | 'cert' | 'key', string | undefined>>
  readonly timeoutMs: number
  /**
   * The limit of `--wait`. Only the flag `--timeout` sets one, because the variable and the file
   * are meant for single requests.
   */
  readonly waitMsMax: number
  /** Whether to retry until `timeoutMs` while no node is reachable. */
  readonly waits: boolean
  /** Suppresses notices on standard error; set by `--json`. */
  readonly isQuiet: boolean
}

export const isUrl = (seed: string): boolean => /^https?:\/\//i.test(seed)

/** Validates the connection settings and reads the token or cluster key. Throws InvalidOptions. */
export function readConnectionSettings(
  values: SettingValues,
  sources: Sources
): ConnectionSettings {
  const timeoutMs = (values.get('timeout') as number | undefined) ?? TIMEOUT_MS_DEFAULT
  if (!(timeoutMs >= 1 && timeoutMs <= TIMEOUT_MS_MAX)) {
    throw new InvalidOptions(
      `--timeout: must be from 1ms to ${TIMEOUT_MS_MAX / 60_000}m, not ${timeoutMs}ms`
    )
  }
  const token = readSecretSetting('token', values, sources)
  const file = (name: string) => values.get(name) as string | undefined
  return {
    seeds: values.get('seed') as readonly string[] | undefined,
    clusterKey: token === undefined ? readSecretSetting('clusterKey', values, sources) : undefined,
    token,
    tls: { ca: file('ca'), cert: file('clientCert'), key: file('clientKey') },
    timeoutMs,
    waitMsMax: sources.flags.timeout === undefined ? Number.POSITIVE_INFINITY : timeoutMs,
    waits: values.get('noWait') !== true,
    isQuiet: values.get('json') === true
  }
}
