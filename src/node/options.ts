import type { Logger } from '../base/platform/logger.ts'
import { REPLICAS_MAX, TIMEOUT_MS_MAX } from '../base/protocol/limits.ts'
import {
  beginsWithClusterKey,
  type ClusterKeys,
  multiaddrOf,
  parseClusterKeys
} from '../base/transport/transport.ts'
import type { AuditSettings } from '../core/auth/audit-log.ts'
import { REMOTE_LISTEN_MS } from '../core/mesh/membership/formation.ts'
import { NODE_DEFAULTS, NODE_LIMITS } from '../core/runtime/limits.ts'
import type { FormationOptions } from '../core/runtime/ports.ts'

/** The valid option names, including `codec`, which `createNode` accepts in the same object. */
const OPTION_NAMES: Readonly<Record<keyof NodeOptions | 'codec', true>> = {
  data: true,
  listen: true,
  announce: true,
  seeds: true,
  bootstrap: true,
  expect: true,
  partitions: true,
  replicas: true,
  http: true,
  httpToken: true,
  ui: true,
  allowOrigins: true,
  redis: true,
  s3: true,
  s3MasterKey: true,
  s3Domains: true,
  monitor: true,
  monitorMetrics: true,
  tlsCert: true,
  tlsKey: true,
  tlsClientCa: true,
  zone: true,
  clusterKey: true,
  insecure: true,
  clientListen: true,
  clientAnnounce: true,
  audit: true,
  auditReads: true,
  auditWrites: true,
  auditHashKeys: true,
  auditRequired: true,
  slowMs: true,
  redisScriptMs: true,
  scrubInterval: true,
  logger: true,
  onFatal: true,
  codec: true
}

const ADDRESS =
  /^\/(ip4|ip6|dns|dns4|dns6)\/([^/]+)\/tcp\/(\d{1,5})(\/p2p\/[1-9A-HJ-NP-Za-km-z]+)?$/
const IP4 = /^(25[0-5]|2[0-4]\d|1?\d?\d)(\.(25[0-5]|2[0-4]\d|1?\d?\d)){3}$/
const HOST_NAME = /^[A-Za-z0-9_]([A-Za-z0-9_-]*[A-Za-z0-9_])?(\.[A-Za-z0-9_-]+)*$/
const PORT_MAX = 65_535
const CLIENT_PORT_OFFSET = 100
const PARTITIONS_MAX = 4_096
const EXPECT_MAX = 1_000
const ZONE_BYTES_MAX = 256

/** Options for starting a node; see docs/deployment.md. Only `data` is required. */
export interface NodeOptions {
  /** The directory for the node's data and private key. It is created if it does not exist. */
  readonly data: string
  /** TCP addresses for libp2p; port 0 picks a free port. Default `/ip4/127.0.0.1/tcp/7101`. */
  readonly listen?: string | readonly string[] | undefined
  /** Addresses to advertise instead of the `listen` addresses. */
  readonly announce?: string | readonly string[] | undefined
  /** Addresses of nodes through which to find the cluster; the `/p2p/ID` suffix is optional. */
  readonly seeds?: string | readonly string[] | undefined
  /**
   * Forms a new cluster. Either set `true` on exactly one node, or set `'auto'` on all nodes and
   * list every initial node in `seeds`; the cluster then forms once all of them run and none has
   * data. The option is ignored once the node belongs to a cluster.
   */
  readonly bootstrap?: boolean | 'auto' | undefined
  /** With `bootstrap`: how many nodes to wait for, this one included. Default 1. */
  readonly expect?: number | undefined
  /**
   * The number of partitions, fixed when the cluster is formed. A power of two up to 4,096; default
   * 64.
   */
  readonly partitions?: number | undefined
  /** Copies of each partition. Default 3. */
  readonly replicas?: number | undefined
  /**
   * `HOST:PORT` of the HTTP API, or `off`. Port 0 picks a free port, and the host defaults to
   * 127.0.0.1. Default `127.0.0.1:8101`.
   */
  readonly http?: string | number | undefined
  /**
   * The bearer token that HTTP callers must send, or two while it is being changed. Required unless
   * `http` is a loopback address. Without it, a node with a `clusterKey` admits only users' tokens.
   */
  readonly httpToken?: string | readonly string[] | undefined
  /** Whether the HTTP address serves the console at `/ui/`. Default true. */
  readonly ui?: boolean | undefined
  /**
   * The origins of web pages that may use HTTP and WebSockets, such as `https://example.com`.
   * `loopback` stands for every port of `localhost` and of the loopback addresses.
   */
  readonly allowOrigins?: string | readonly string[] | undefined
  /**
   * `HOST:PORT` for the Redis protocol, in the same forms as `http`. Default `off`. Clients send
   * `httpToken` or the token of a user as their password.
   */
  readonly redis?: string | number | undefined
  /** `HOST:PORT` for S3 clients, in the same forms as `http`. Default `off`. */
  readonly s3?: string | number | undefined
  /** Decrypts the S3 access keys. Required with `s3`, and has the same forms as `clusterKey`. */
  readonly s3MasterKey?: string | Uint8Array | undefined
  /** The host names of the S3 endpoint. The host `NAME.DOMAIN` then selects the bucket `NAME`. */
  readonly s3Domains?: string | readonly string[] | undefined
  /**
   * `HOST:PORT` that serves only `/livez`, `/readyz` and `/metrics`, without TLS and without a
   * token. It has the same forms as `http`. Default `off`.
   */
  readonly monitor?: string | number | undefined
  /** Whether the `monitor` address serves `/metrics`. Default true. */
  readonly monitorMetrics?: boolean | undefined
  /**
   * The path of a PEM file with the certificate chain. With it, `http`, `redis` and `s3` require
   * TLS. The node reloads the three TLS files when they change.
   */
  readonly tlsCert?: string | undefined
  /** The path of a PEM file with the private key of `tlsCert`. */
  readonly tlsKey?: string | undefined
  /** The path of a PEM file with CA certificates. TLS clients need a certificate signed by one. */
  readonly tlsClientCa?: string | undefined
  /** The node's failure domain. The replicas of a partition are spread over zones. */
  readonly zone?: string | undefined
  /**
   * The secret shared by nodes and libp2p clients: 32 bytes or 64 hex digits. Required unless all
   * `listen` addresses are loopback addresses. While the key is being changed, pass both keys as
   * `'NEW,OLD'`.
   */
  readonly clusterKey?: string | Uint8Array | undefined
  /**
   * Allows non-loopback addresses without a key or token, and callers without a token despite a
   * `clusterKey`. Anyone who reaches the node can then read and write.
   */
  readonly insecure?: boolean | undefined
  /**
   * TCP addresses for clients with a token. They are opened once the cluster has a user. Default:
   * the `listen` addresses, with ports that are 100 higher.
   */
  readonly clientListen?: string | readonly string[] | undefined
  /** Addresses to advertise instead of `clientListen`. By default they derive from `announce`. */
  readonly clientAnnounce?: string | readonly string[] | undefined
  /**
   * The path of the audit log, or `stderr`. The log records logins, refusals and changes to the
   * cluster.
   */
  readonly audit?: string | undefined
  /** Adds each read to the audit log. */
  readonly auditReads?: boolean | undefined
  /** Adds each write to the audit log. */
  readonly auditWrites?: boolean | undefined
  /** Writes the SHA-256 of each key to the audit log instead of the key. */
  readonly auditHashKeys?: boolean | undefined
  /** Refuses requests while the audit log cannot be written. */
  readonly auditRequired?: boolean | undefined
  /** Requests that take at least this long are logged; 0 disables that. Default 1,000. */
  readonly slowMs?: number | undefined
  /** The time limit of a Redis script. Give all nodes the same. Default: 5,000. */
  readonly redisScriptMs?: number | undefined
  /** How often all stored data is verified, in ms; 0 disables that. Default: 24 hours. */
  readonly scrubInterval?: number | undefined
  readonly logger?: Logger | undefined
  /** Called after a fatal error closed the node. A restart may help only if `exitCode` is 1. */
  readonly onFatal?: ((fault: Error, exitCode: 1 | 2) => void) | undefined
}

export interface HttpAddress {
  readonly host: string
  readonly port: number
}

type MasterKeys = readonly [Uint8Array, ...Uint8Array[]]

export interface CheckedOptions extends ClusterKeys {
  readonly data: string
  readonly listen: readonly string[]
  readonly announce: readonly string[]
  readonly seeds: readonly string[]
  readonly formation: FormationOptions
  readonly http: HttpAddress | undefined
  /** Undefined if callers need no token. If it is empty, they need the token of a user. */
  readonly httpToken: string | readonly string[] | undefined
  readonly ui: boolean
  readonly allowOrigins: readonly string[]
  readonly redis: HttpAddress | undefined
  readonly s3:
    | (HttpAddress & { readonly masterKeys: MasterKeys; readonly domains: readonly string[] })
    | undefined
  readonly monitor: (HttpAddress & { readonly hasMetrics: boolean }) | undefined
  readonly zone: string
  readonly slowMs: number
  readonly redisScriptMs: number
  readonly scrubMs: number
  readonly clientListen: readonly string[]
  readonly clientAnnounce: readonly string[]
  readonly audit: (AuditSettings & { readonly target: string }) | undefined
  readonly tls:
    | { readonly cert: string; readonly key: string; readonly clientCa: string | undefined }
    | undefined
}

export class InvalidOptions extends Error {
  override readonly name = 'InvalidOptions'
}

/** Validates the options and fills in the defaults. Throws InvalidOptions. */
export function checkOptions(options: NodeOptions): CheckedOptions {
  checkNames(options)
  checkNoMisplacedKey(options)
  if (typeof options.data !== 'string' || options.data === '')
    refuse('data: must be the path of a directory')
  const keys = checkClusterKeys(options.clusterKey)
  const requiresToken = keys.clusterKey !== undefined && !options.insecure
  const httpToken = checkToken(options.httpToken) ?? (requiresToken ? [] : undefined)
  const listen = checkAddresses('listen', options.listen ?? NODE_DEFAULTS.listen, 0)
  const http = checkTokenAddress('http', options.http ?? NODE_DEFAULTS.http, options)
  if (listen.length === 0) refuse('listen: give at least one address')
  const announce = checkAddresses('announce', options.announce ?? [], 1)
  const seeds = checkAddresses('seed', options.seeds ?? [], 1)
  const exposed = listen.find((address) => !isLoopback(hostOf(address)))
  if (exposed && !keys.clusterKey && !options.insecure)
    refuseExposed('listen', exposed, 'a cluster key')
  const scriptMs = options.redisScriptMs ?? NODE_LIMITS.redisScriptMsMax
  return {
    data: options.data,
    listen,
    announce,
    seeds,
    formation: checkFormation(options, { listen, announce, seeds }),
    http,
    httpToken,
    ui: options.ui ?? true,
    allowOrigins: [options.allowOrigins ?? []].flat().map(checkOrigin),
    redis: checkTokenAddress('redis', options.redis ?? 'off', options),
    s3: checkS3(options),
    monitor: checkMonitor(options),
    zone: checkZone(options.zone ?? ''),
    slowMs: checkCount('slow-ms', options.slowMs ?? NODE_DEFAULTS.slowMs, TIMEOUT_MS_MAX, 0),
    // A call may take twice as long as its script.
    redisScriptMs: checkCount('redis-script-ms', scriptMs, TIMEOUT_MS_MAX / 2),
    scrubMs: checkCount(
      'scrub-interval',
      options.scrubInterval ?? NODE_LIMITS.scrubMs,
      Infinity,
      0
    ),
    tls: checkTls(options),
    audit: checkAudit(options),
    ...checkClientAddresses(options, listen, announce),
    ...keys
  }
}

/** Catches mistakes of untyped callers: a misspelled name, or the truthy string `'false'`. */
function checkNames(options: NodeOptions): void {
  for (const name of Object.keys(options)) {
    if (!Object.hasOwn(OPTION_NAMES, name)) {
      refuse(`${name}: no such option; the options are: ${Object.keys(OPTION_NAMES).join(', ')}`)
    }
  }
  const { bootstrap, insecure }: { bootstrap?: unknown; insecure?: unknown } = options
  for (const name of ['ui', 'monitorMetrics'] as const) {
    if (!isOptionalBoolean(options[name])) refuse(`${name}: must be true or false`)
  }
  if (!isOptionalBoolean(insecure)) refuse('insecure: must be true or false')
  if (!isOptionalBoolean(bootstrap) && bootstrap !== 'auto')
    refuse("bootstrap: must be true, false or 'auto'")
}

/** A node quotes its other options in errors, logs them, and publishes its zone and addresses. */
function checkNoMisplacedKey({ clusterKey, httpToken, s3MasterKey, ...others }: NodeOptions): void {
  for (const [name, value] of Object.entries(others)) {
    if ([value].flat().some((item) => typeof item === 'string' && beginsWithClusterKey(item)))
      refuse(`${name}: the value looks like a cluster key, which belongs only in its own setting`)
  }
}

/** Returns the origin as browsers send it. */
function checkOrigin(text: string): string {
  if (text === 'loopback') return text
  const url = URL.parse(text)
  const origin = `${url?.protocol}//${url?.host}`
  const isBare = url?.href === origin || url?.href === `${origin}/`
  if (isBare && url.host !== '' && !origin.includes('*')) return origin
  return refuse(
    `allow-origin: ${text} is not an origin; give a scheme and a host without a path or a ` +
      'wildcard, such as https://example.com, or loopback for all local ports'
  )
}

const isOptionalBoolean = (value: unknown): boolean =>
  value === undefined || typeof value === 'boolean'

function checkFormation(options: NodeOptions, addresses: Addresses): FormationOptions {
  const bootstrap = options.bootstrap ?? false
  const expect = checkCount('expect', options.expect ?? NODE_DEFAULTS.expect, EXPECT_MAX)
  const replicas = checkCount('replicas', options.replicas ?? NODE_DEFAULTS.replicas, REPLICAS_MAX)
  const partitions = checkCount(
    'partitions',
    options.partitions ?? NODE_DEFAULTS.partitions,
    PARTITIONS_MAX
  )
  if ((partitions & (partitions - 1)) !== 0) {
    refuse(`partitions: must be a power of two, not ${partitions}`)
  }
  if (expect > 1 && bootstrap !== true) {
    const detail =
      bootstrap === 'auto' ? ', not with --bootstrap auto (auto always waits for all seeds)' : ''
    refuse(`expect: can be used only with --bootstrap${detail}`)
  }
  if (bootstrap === 'auto' && (options.seeds ?? []).length === 0) {
    refuse(
      'bootstrap: auto requires seeds; list the addresses of all initial nodes, including ' +
        'this one'
    )
  }
  return {
    bootstrap,
    expect,
    partitions,
    replicas,
    ...listenTime(bootstrap, addresses)
  }
}

type Addresses = Pick<CheckedOptions, 'listen' | 'announce' | 'seeds'>

/** With `auto`, a node reaches all its seeds first, so it does not rely on being dialled. */
function listenTime(
  bootstrap: FormationOptions['bootstrap'],
  addresses: Addresses
): Pick<FormationOptions, 'listenMs'> {
  if (hasEphemeralAddress(addresses)) return { listenMs: 0 }
  const isLocal = [...addresses.listen, ...addresses.announce].map(hostOf).every(isLoopback)
  return bootstrap === true && !isLocal ? { listenMs: REMOTE_LISTEN_MS } : {}
}

/**
 * Whether the node listens only on port 0 and has no seeds or announced addresses. No existing
 * cluster can know such a node, so it need not wait to be dialled before it forms a cluster.
 */
function hasEphemeralAddress({ listen, announce, seeds }: Addresses): boolean {
  const usesFreePorts = listen.length > 0 && listen.every((address) => address.endsWith('/tcp/0'))
  return usesFreePorts && announce.length === 0 && seeds.length === 0
}

function checkCount(name: string, value: number, max: number, min = 1): number {
  if (Number.isSafeInteger(value) && value >= min && value <= max) return value
  const range = max === Infinity ? 'of milliseconds' : `from ${min} to ${max}`
  const given = typeof value === 'string' ? `the string ${JSON.stringify(value)}` : String(value)
  refuse(`${name}: must be a whole number ${range}, not ${given}`)
}

/** Accepts one address or a list, as multiaddrs or `HOST:PORT`, and returns multiaddrs. */
function checkAddresses(name: string, value: unknown, portMin: 0 | 1): readonly string[] {
  const list: readonly unknown[] = Array.isArray(value) ? value : [value]
  return list.map((address) => {
    if (typeof address !== 'string') refuse(invalidAddressMessage(name, String(address)))
    const multiaddr = multiaddrOf(address)
    checkAddress(name, multiaddr, portMin)
    return multiaddr
  })
}

function checkAddress(name: string, address: string, portMin: 0 | 1): void {
  const [, protocol = '', host = '', port = ''] = ADDRESS.exec(address) ?? []
  const isValidHost = protocol === 'ip4' ? IP4.test(host) : protocol === 'ip6' ? isIp6(host) : true
  const isValidName = !protocol.startsWith('dns') || HOST_NAME.test(host)
  const isValidPort = Number(port) <= PORT_MAX && Number(port) >= portMin
  if (protocol === '' || !isValidHost || !isValidName || !isValidPort)
    refuse(invalidAddressMessage(name, address))
}

export function invalidAddressMessage(name: string, address: string): string {
  const rule = 'must be HOST:PORT or a multiaddr like /ip4/127.0.0.1/tcp/7101'
  return `${name}: ${rule}, not ${JSON.stringify(address)}`
}

function checkTokenAddress(name: 'http' | 'redis', value: string | number, options: NodeOptions) {
  const address = checkHostPort(name, value)
  if (!address || isLoopback(address.host) || options.httpToken || options.insecure) return address
  const use = name === 'redis' ? ' (Redis clients send it as their password)' : ''
  refuseExposed(name, address.host, `an HTTP token${use}`)
}

function refuseExposed(name: string, address: string, secret: string): never {
  refuse(`${name}: ${address} is reachable from other machines: set ${secret}, or pass --insecure`)
}

function checkS3({ s3 = 'off', s3MasterKey, s3Domains = [] }: NodeOptions): CheckedOptions['s3'] {
  const address = checkHostPort('s3', s3)
  const domains = [s3Domains].flat().map(checkS3Domain)
  return address && { ...address, masterKeys: checkS3MasterKey(s3MasterKey), domains }
}

function checkMonitor({ monitor = 'off', monitorMetrics = true }: NodeOptions) {
  const address = checkHostPort('monitor', monitor)
  return address && { ...address, hasMetrics: monitorMetrics }
}

function checkS3Domain(domain: string): string {
  const [, name] = /^(([\w-]+\.)*(?!\d+\.?$)[\w-]+)\.?$/.exec(domain) ?? []
  if (name !== undefined) return name.toLowerCase()
  refuse(`s3Domains: ${JSON.stringify(domain)} must be a host name such as s3.example.com`)
}

export function checkS3MasterKey(key: NodeOptions['s3MasterKey']): MasterKeys {
  const { clusterKey: current, oldClusterKey: old } = parseClusterKeys(key) ?? {}
  if (current !== undefined) return old === undefined ? [current] : [current, old]
  refuse(
    's3: needs a master key (64 hex digits) to encrypt the access keys; run `openssl rand ' +
      '-hex 32 > s3.key` once per cluster, and pass --s3-master-key-file s3.key'
  )
}

export function checkHostPort(name: string, value: string | number): HttpAddress | undefined {
  if (value === 'off') return undefined
  const text = /^\d+$/.test(String(value)) ? `127.0.0.1:${value}` : String(value)
  const at = text.lastIndexOf(':')
  const port = text.slice(at + 1)
  const host = text.slice(0, Math.max(at, 0)).replace(/^\[(.*)\]$/, '$1')
  const bracketed = text.startsWith('[')
  const isValidHost = bracketed ? isIp6(host) : IP4.test(host) || HOST_NAME.test(host)
  if (!isValidHost || !/^\d{1,5}$/.test(port) || Number(port) > PORT_MAX) {
    refuse(`${name}: must be HOST:PORT or off, not ${JSON.stringify(text)}`)
  }
  return { host, port: Number(port) }
}

/** Eight groups of hex digits, one run of which may be `::`; a zone (`%eth0`) may follow. */
function isIp6(host: string): boolean {
  const parts = host.replace(/%.+$/, '').split('::')
  if (parts.length > 2) return false
  const groups = parts.flatMap((part) => (part === '' ? [] : part.split(':')))
  const complete = parts.length === 2 ? groups.length < 8 : groups.length === 8
  return complete && groups.every((group) => /^[0-9A-Fa-f]{1,4}$/.test(group))
}

function hostOf(address: string): string {
  return ADDRESS.exec(address)?.[2] ?? ''
}

export function isLoopback(host: string): boolean {
  if (IP4.test(host)) return host.startsWith('127.')
  return host === 'localhost' || /^(0{0,4}:){2,7}0{0,3}1$/.test(host)
}

function checkClientAddresses(
  options: NodeOptions,
  listen: readonly string[],
  announce: readonly string[]
): Pick<CheckedOptions, 'clientListen' | 'clientAnnounce'> {
  const given = checkAddresses('client-listen', options.clientListen ?? [], 0)
  const taken = given.find((address) => portOf(address) !== 0 && listen.includes(address))
  if (taken !== undefined)
    refuse(`client-listen: ${taken} is already used by --listen; choose another port`)
  const clientListen = given.length > 0 ? given : listen.map((address) => clientAddressOf(address))
  const port = portOf(clientListen[0] ?? '')
  // Derive the client addresses from the announced ones. Omit those with port 0, whose real port is
  // not known yet.
  const derived = announce
    .map((address) => clientAddressOf(address, given.length > 0 ? port : undefined))
    .filter((address) => port !== 0 && portOf(address) !== 0)
  return {
    clientListen,
    clientAnnounce: checkAddresses('client-announce', options.clientAnnounce ?? derived, 1)
  }
}

/**
 * Returns `address` with its port set to `port`. The default is the old port plus
 * CLIENT_PORT_OFFSET. If the old port is 0 or the sum is too large, the default is 0 (any free
 * port).
 */
function clientAddressOf(address: string, port?: number): string {
  const raised = portOf(address) + CLIENT_PORT_OFFSET
  const usable = raised > CLIENT_PORT_OFFSET && raised <= PORT_MAX ? raised : 0
  return address.replace(/\/tcp\/\d+/, `/tcp/${port ?? usable}`)
}

const portOf = (address: string): number => Number(ADDRESS.exec(address)?.[3])

function checkAudit(options: NodeOptions): CheckedOptions['audit'] {
  const { audit: target } = options
  const isSet = (name: string, value: unknown): boolean => {
    if (!isOptionalBoolean(value)) refuse(`${name}: must be true or false`)
    if (value === true && target === undefined)
      refuse(`${name}: needs --audit FILE or --audit stderr`)
    return value === true
  }
  const settings = {
    reads: isSet('audit-reads', options.auditReads),
    writes: isSet('audit-writes', options.auditWrites),
    hashesKeys: isSet('audit-hash-keys', options.auditHashKeys),
    isRequired: isSet('audit-required', options.auditRequired)
  }
  if (target === undefined) return undefined
  if (typeof target !== 'string' || target === '') refuse('audit: must be a path or stderr')
  return { target, ...settings }
}

function checkZone(zone: string): string {
  const zoneBytes = new TextEncoder().encode(zone).length
  if (zoneBytes > ZONE_BYTES_MAX) {
    refuse(`zone: the name has ${zoneBytes} bytes; the maximum is ${ZONE_BYTES_MAX}`)
  }
  if (/\p{Cc}/u.test(zone)) refuse('zone: must be one line of text')
  return zone
}

function checkTls({
  tlsCert: cert,
  tlsKey: key,
  tlsClientCa: clientCa
}: NodeOptions): CheckedOptions['tls'] {
  const given = [cert, key, clientCa].filter((file) => file !== undefined)
  if (given.length === 0) return undefined
  if (cert === undefined || key === undefined) refuse('TLS needs both --tls-cert and --tls-key')
  if (given.some((file) => typeof file !== 'string' || file.includes('-----BEGIN'))) {
    refuse('the TLS options must be the paths of PEM files, not their contents')
  }
  return { cert, key, clientCa }
}

function checkClusterKeys(key: NodeOptions['clusterKey']): ClusterKeys {
  const advice = 'generate one with `openssl rand -hex 32`'
  return parseClusterKeys(key) ?? refuse(`cluster key: must be 64 hex digits; ${advice}`)
}

function checkToken(token: NodeOptions['httpToken']): CheckedOptions['httpToken'] {
  if (token === undefined) return undefined
  const tokens = [token].flat()
  if (tokens.length < 1 || tokens.length > 2) {
    refuse(`http token: give one token, or the new and the old one, not ${tokens.length}`)
  }
  if (!tokens.every((one) => typeof one === 'string' && /^[\x21-\x7e]{1,1024}$/.test(one))) {
    refuse('http token: must be 1 to 1,024 printable ASCII characters without a space')
  }
  return token
}

function refuse(message: string): never {
  throw new InvalidOptions(message)
}

/** A resource such as an address or port is unavailable; the same start may succeed later. */
export class TemporaryFailure extends Error {
  override readonly name = 'TemporaryFailure'
}

/**
 * Marks an InvalidOptions error as caused by a missing or empty file. Such an error may be
 * temporary, since the file may be written later.
 */
export class MissingFile extends Error {
  override readonly name = 'MissingFile'
}

export const isMissingFile = (error: unknown): boolean =>
  error instanceof InvalidOptions && error.cause instanceof MissingFile
