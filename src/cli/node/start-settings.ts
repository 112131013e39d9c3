import type { LogLevel } from '../../base/platform/logger.ts'
import { NODE_DEFAULTS, NODE_LIMITS } from '../../core/runtime/limits.ts'
import { LISTENER_NAMES, type ListenerName } from '../../node/listener-urls.ts'
import type { NodeOptions } from '../../node/options.ts'
import {
  choice,
  count,
  duration,
  flag,
  list,
  path,
  readSecret,
  readSecretSetting,
  type Setting,
  type SettingValues,
  type Sources,
  setting
} from '../settings.ts'

export const LOG_LEVELS: readonly LogLevel[] = ['fatal', 'error', 'warn', 'info', 'debug', 'trace']

export const DATA = path('data', 'DIR', `data directory (default ${NODE_DEFAULTS.data})`)

export const LISTENER_SETTINGS: Readonly<Record<ListenerName, Setting>> = {
  http: setting(
    'http',
    'HOST:PORT',
    `address of the HTTP API, or off (default ${NODE_DEFAULTS.http})`
  ),
  redis: setting('redis', 'HOST:PORT', 'address for Redis clients (default off)'),
  s3: setting('s3', 'HOST:PORT', 'address for S3 clients (default off)'),
  monitor: setting(
    'monitor',
    'HOST:PORT',
    'additional address for probes and metrics, without TLS or a token (default off)'
  )
}
export const S3_MASTER_KEY_FILE = path(
  's3MasterKeyFile',
  'FILE',
  'file with the key that encrypts the S3 access keys (64 hex digits)'
)
export const S3_DOMAIN = list('s3Domain', 'NAME', 'serve S3 buckets as BUCKET.NAME')
export const ALLOW_ORIGIN = list(
  'allowOrigin',
  'ORIGIN',
  'origin of web pages that may use HTTP and WebSockets, or loopback for all local ports'
)
export const LOG_LEVEL = choice(
  'logLevel',
  LOG_LEVELS,
  'lowest level to log on standard error (default info)'
)

export const WARM_UP: Setting = {
  ...choice(
    'warmUp',
    ['on', 'off'],
    'use a few idle seconds after startup to warm up the JIT compiler (default on)'
  ),
  value: 'MODE'
}

/** The settings of `keymesh start`, by their headings in the help. */
export const START_SECTIONS: Readonly<Record<string, readonly Setting[]>> = {
  'Settings of a production node:': [
    DATA,
    list(
      'listen',
      'ADDRESS',
      `address to listen on for nodes and clients (default ${NODE_DEFAULTS.listen})`
    ),
    list('seed', 'ADDRESS', 'node of the cluster to join, as HOST:PORT or multiaddr'),
    flag(
      'bootstrap',
      'form a new cluster (ignored once the node is a member). Pass --bootstrap to exactly one ' +
        'node, or pass --bootstrap auto and the same seeds to all nodes',
      ['auto']
    ),
    path('clusterKeyFile', 'FILE', 'file with the pre-shared key of the cluster (64 hex digits)'),
    LISTENER_SETTINGS.http,
    path('httpTokenFile', 'FILE', 'file with the bearer token that HTTP clients must send')
  ],
  'Settings for a new cluster:': [
    count(
      'partitions',
      'P',
      'number of partitions in a new cluster, a power of two up to 4096; only a switch to a ' +
        `standby can raise it later (default ${NODE_DEFAULTS.partitions})`
    ),
    count(
      'replicas',
      'N',
      `replicas of each partition in a new cluster, 1 to 9 (default ${NODE_DEFAULTS.replicas})`
    ),
    count(
      'expect',
      'N',
      'wait for N nodes before forming the cluster (default 1). Requires --bootstrap, and ' +
        'cannot be combined with --bootstrap auto'
    )
  ],
  'Settings for this machine:': [
    setting('zone', 'NAME', 'failure domain of this node; replicas are spread across zones'),
    list(
      'announce',
      'ADDRESS',
      'address that other nodes and clients dial (default: the --listen addresses)'
    ),
    list(
      'clientListen',
      'ADDRESS',
      'address to listen on for clients that use a token; opens once the cluster has users ' +
        '(default: --listen port + 100)'
    ),
    list(
      'clientAnnounce',
      'ADDRESS',
      'address to advertise to clients that use a token (default: derived from --announce)'
    ),
    {
      ...count('processes', 'N', 'run N nodes on this machine; auto runs one per core (default 1)'),
      choices: ['auto']
    }
  ],
  'Settings for TLS and access:': [
    path('tlsCert', 'FILE', 'certificate chain (PEM); turns on TLS for HTTP, Redis and S3'),
    path('tlsKey', 'FILE', 'private key of --tls-cert (PEM)'),
    path(
      'tlsClientCa',
      'FILE',
      'require TLS clients to present a certificate signed by a CA in this file (PEM)'
    ),
    ALLOW_ORIGIN,
    flag('noUi', 'do not serve the console at /ui/'),
    flag(
      'insecure',
      'allow listening beyond loopback without a cluster key or HTTP token, and admit callers ' +
        'without a token despite a cluster key'
    )
  ],
  'Settings for Redis and S3:': [
    LISTENER_SETTINGS.redis,
    count(
      'redisScriptMs',
      'MS',
      `stop a Redis script after MS milliseconds (default ${NODE_LIMITS.redisScriptMsMax})`
    ),
    LISTENER_SETTINGS.s3,
    S3_MASTER_KEY_FILE,
    S3_DOMAIN
  ],
  'Settings for monitoring:': [
    LISTENER_SETTINGS.monitor,
    flag('noMonitorMetrics', 'serve only the probes on --monitor'),
    LOG_LEVEL,
    count(
      'slowMs',
      'MS',
      'log requests that take at least MS milliseconds; 0 logs none (default ' +
        `${NODE_DEFAULTS.slowMs})`
    )
  ],
  'Settings for the audit log:': [
    path(
      'audit',
      'FILE',
      'append an audit log (JSON lines) to FILE or stderr. It records logins, refused requests, ' +
        'and changes to users, roles and the cluster'
    ),
    flag('auditReads', 'also record each read of a key in the audit log'),
    flag('auditWrites', 'also record each write to a key in the audit log'),
    flag('auditHashKeys', 'replace each key in the audit log with its SHA-256 hash'),
    flag('auditRequired', 'refuse requests while the audit log cannot be written')
  ],
  'Other settings:': [
    duration(
      'scrubInterval',
      'verify all stored data this often; 0s for never ' +
        `(default ${NODE_LIMITS.scrubMs / 3_600_000}h)`
    ),
    duration(
      'startTimeout',
      'how long to wait for addresses, ports and files to become available (default 2m)'
    ),
    WARM_UP
  ]
}

export const START_SETTINGS: readonly Setting[] = Object.values(START_SECTIONS).flat()

/**
 * How long startup is retried by default, for example while a booting machine has no IP address.
 */
const START_TIMEOUT_MS = 120_000

/** The settings that are options of a node under the same name. */
const SAME_NAMED = [
  ...(['data', 'listen', 'announce', 'clientListen', 'clientAnnounce', 'zone'] as const),
  ...(['bootstrap', 'expect', 'replicas', 'partitions'] as const),
  ...(['tlsCert', 'tlsKey', 'tlsClientCa', 'insecure'] as const),
  ...(['audit', 'auditReads', 'auditWrites', 'auditHashKeys', 'auditRequired'] as const),
  ...(['scrubInterval', 'slowMs', 'redisScriptMs'] as const),
  ...LISTENER_NAMES
] satisfies (keyof NodeOptions)[]

interface StartSettings {
  readonly node: NodeOptions
  readonly logLevel: LogLevel
  readonly timeoutMs: number
  readonly warmsUp: boolean
}

/** Returns the settings of the process. Unlike `startSettings`, it reads no secret files. */
export function processSettings(values: SettingValues): Omit<StartSettings, 'node'> {
  return {
    logLevel: (values.get('logLevel') as LogLevel | undefined) ?? 'info',
    warmsUp: values.get('warmUp') !== 'off',
    timeoutMs: (values.get('startTimeout') as number | undefined) ?? START_TIMEOUT_MS
  }
}

/** While the token is being changed, the file has two, each on its own line. */
function readHttpToken(file: string | undefined, sources: Sources): NodeOptions['httpToken'] {
  if (file === undefined) return undefined
  const tokens = readSecret('http-token-file', file).split(/\s*\n\s*/)
  // Warn about a quoted token, but keep the quotes: existing clients may be sending them.
  if (tokens.some((token) => /^(["']).*\1$/.test(token))) {
    sources.warn?.(`http-token-file: the quotes in ${file} are treated as part of the token`)
  }
  return tokens.length === 1 ? tokens[0] : tokens
}

/** Builds the options of the node, and reads its key and token files. Throws InvalidOptions. */
export function startSettings(values: SettingValues, sources: Sources): StartSettings {
  const token = readHttpToken(values.get('httpTokenFile') as string | undefined, sources)
  const given = SAME_NAMED.filter((name) => values.has(name))
  const node: NodeOptions = {
    data: NODE_DEFAULTS.data,
    ...Object.fromEntries(given.map((name) => [name, values.get(name)])),
    ...optional('seeds', values.get('seed') as readonly string[] | undefined),
    ...optional('allowOrigins', values.get('allowOrigin') as readonly string[] | undefined),
    ...optional('httpToken', token),
    ...(values.get('noUi') ? { ui: false } : {}),
    ...(values.get('noMonitorMetrics') ? { monitorMetrics: false } : {}),
    ...s3Settings(values),
    ...optional('clusterKey', readSecretSetting('clusterKey', values, sources))
  }
  return { node, ...processSettings(values) }
}

export function s3Settings(
  values: SettingValues
): Pick<NodeOptions, 's3' | 's3MasterKey' | 's3Domains'> {
  const s3 = String(values.get('s3') ?? 'off')
  if (s3 === 'off') return {}
  const domains = optional('s3Domains', values.get('s3Domain') as readonly string[] | undefined)
  return { s3, ...domains, ...optional('s3MasterKey', readS3MasterKey(values)) }
}

export function readS3MasterKey(values: SettingValues): string | undefined {
  const file = values.get('s3MasterKeyFile') as string | undefined
  return file === undefined ? undefined : readSecret('s3-master-key-file', file)
}

function optional<N extends string, V>(name: N, value: V | undefined): { [K in N]?: V } {
  return (value === undefined ? {} : { [name]: value }) as { [K in N]?: V }
}
