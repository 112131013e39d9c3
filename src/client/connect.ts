import { splitList } from '../base/platform/comma-list.ts'
import { within } from '../base/platform/coroutine.ts'
import { realClock, systemRandom } from '../base/platform/system.ts'
import { emitWarning } from '../base/platform/warnings.ts'
import type { ClusterView } from '../base/protocol/cluster/view.ts'
import { errorOf, type Failed, type Failure, failure, invalid } from '../base/protocol/errors.ts'
import { loadHash } from '../base/protocol/keys/partitioning.ts'
import { TIMEOUT_MS_DEFAULT } from '../base/protocol/limits.ts'
import {
  isServedVersion,
  PROTOCOL_VERSION,
  SERVED_VERSION_MIN
} from '../base/protocol/links/handshake.ts'
import type { Consistency, KeyMesh, Multiaddr } from './api/api.ts'
import type { Codec } from './api/key-api.ts'
import type { KeyMeshReader } from './api/reader-api.ts'
import type { TokenSource } from './auth/token.ts'
import { LOGGED_OUT, TokenRefresh } from './auth/token-refresh.ts'
import {
  checkCodec,
  checkConsistency,
  checkFlag,
  checkNames,
  checkSignal,
  checkTimeout
} from './calls/arguments.ts'
import { throwWithCallers } from './calls/callers.ts'
import { runOperation } from './calls/promises.ts'
import { traceConnections } from './calls/tracing.ts'
import { jsonOrText } from './codecs/codecs.ts'
import type { Connector } from './connectors/connector.ts'
import { libp2pConnector } from './connectors/libp2p.ts'
import { checkTokenText, readToken } from './connectors/token-option.ts'
import { isSocketUrl, socketConnector } from './connectors/websocket.ts'
import { backendOf, type Defaults, openKeyMesh } from './keymesh.ts'
import { request } from './operations/requests.ts'
import { openReader } from './reader.ts'
import { NEVER } from './routing/calls/call.ts'
import type { RouterTransport } from './routing/calls/types.ts'
import { SiteSelector } from './routing/links/site-selector.ts'
import { RequestRouter } from './routing/request-router.ts'

const CLIENT_OPTIONS: readonly (keyof ClientOptions | 'codec')[] = [
  'seeds',
  'clusterKey',
  'token',
  'codec',
  'timeout',
  'consistency',
  'retryOverloaded'
]
const OPTIONS = [...CLIENT_OPTIONS, 'wait', 'signal']

/** Options of `connect`, which also accepts a `codec`. */
export interface ConnectOptions {
  /**
   * Nodes to connect to first, as an array or separated by commas. One reachable node is enough.
   * Default: `127.0.0.1:7101`. With `ws://` or `wss://` and HTTP addresses, the client uses one
   * WebSocket, as browsers must. A multiaddr that ends with `/p2p/ID` verifies the identity of its
   * node. Given the nodes of a source and of its standby, the client uses the cluster that accepts
   * writes. When that changes, all calls fail with `wrong_cluster`; connect again.
   */
  seeds?: Multiaddr | readonly Multiaddr[] | undefined
  /**
   * The cluster's pre-shared key: 64 hex digits or 32 bytes. While the key is being changed, pass
   * both keys as `'NEW,OLD'`.
   */
  clusterKey?: string | Uint8Array | undefined
  /**
   * The token that `keymesh user add` printed, or one from `issueToken`. With it, `seeds` must be
   * WebSocket URLs or token ports (default: `127.0.0.1:7201`), and `clusterKey` is not used. A
   * function is called again before a visitor's token expires, when a node refuses the token, and
   * by `refreshToken`. It returns null if nobody is logged in.
   */
  token?: string | (() => string | null | Promise<string | null>) | undefined
  /**
   * Time limit in milliseconds for `connect` and, by default, for each call. `connect` takes about
   * seven round trips, each of which may take up to 8 s. The clients of one process connect eight
   * at a time, and their wait does not count while those succeed. Default: 5,000.
   */
  timeout?: number | undefined
  /**
   * Whether `connect` retries until `timeout` while no node is reachable. If false, it rejects as
   * soon as every seed has failed once. Default: true.
   */
  wait?: boolean | undefined
  /** The consistency of reads that do not specify one. Default: `strong`. */
  consistency?: Consistency | undefined
  /** Whether calls on one key retry while the node is overloaded. Default: true. */
  retryOverloaded?: boolean | undefined
  /** Cancels `connect`. Has no effect once the client is connected. */
  signal?: AbortSignal | undefined
}

/** Options of `createClient`, which also accepts a `codec`. */
export type ClientOptions = Omit<ConnectOptions, 'wait' | 'signal'>

interface ClientConnection {
  readonly router: RequestRouter
  readonly defaults: Defaults
  readonly tokens?: TokenRefresh | undefined
}

const WAITING_NOTICE_MS = 1_000

interface ConnectObserver {
  /** Called once, with the reason, if connecting takes longer than WAITING_NOTICE_MS. */
  readonly onWaiting?: (situation: string) => void
  /** Called with the addresses of nodes that can be reached only through other nodes. */
  readonly onOutOfReach?: (addresses: readonly string[]) => void
}

/**
 * Connects to a cluster. Values are stored as JSON, and stored text that is not JSON is read as a
 * string. Rejects with `unavailable` if no seed responds within `timeout`, and with
 * `unauthenticated` if the token or cluster key is wrong.
 * @example
 * await using kv = await connect({ seeds: 'localhost:7101' })
 * await kv.put('user:1', { name: 'Ada' })
 */
export async function connect(options?: ConnectOptions): Promise<KeyMesh>
/** Connects to a cluster, and stores values with `options.codec`. */
export async function connect<V>(
  options: ConnectOptions & { codec: Codec<V> | undefined }
): Promise<KeyMesh<V>>
export async function connect<V>(
  options: ConnectOptions & { codec?: Codec<V> | undefined } = {}
): Promise<KeyMesh<V>> {
  checkNames(options, OPTIONS)
  const codec = checkCodec(options.codec) ?? jsonOrText<V>()
  return clientOf(await openClient(options).catch(throwWithCallers), codec)
}

/**
 * Like `connect`, but the client can only get and watch keys. A page that uses it instead of
 * `connect` loads no code for transactions and locks.
 */
export async function connectReader<V = unknown>(
  options: ConnectOptions & { codec?: Codec<V> | undefined } = {}
): Promise<KeyMeshReader<V>> {
  checkNames(options, OPTIONS)
  const codec = checkCodec(options.codec) ?? jsonOrText<V>()
  return openReader(await openClient(options).catch(throwWithCallers), codec)
}

/**
 * Like `connect`, but returns the client at once, and throws only for an invalid option. The client
 * connects at its first call or subscription, and keeps trying until it is closed. Each call waits
 * for that until its own timeout. If the `token` function returns null at first, the client is
 * logged out until `refreshToken`.
 * @example
 * const client = createClient({ seeds: 'localhost:7101' })
 */
export function createClient<V = unknown>(
  options: ClientOptions & { codec?: Codec<V> | undefined } = {}
): KeyMesh<V> {
  return clientOf(openOnDemand(options), checkCodec(options.codec) ?? jsonOrText<V>())
}

/** Like `createClient`, but returns the smaller client of `connectReader`. */
export function createReader<V = unknown>(
  options: ClientOptions & { codec?: Codec<V> | undefined } = {}
): KeyMeshReader<V> {
  return openReader(openOnDemand(options), checkCodec(options.codec) ?? jsonOrText<V>())
}

function clientOf<V>({ router, defaults, tokens }: ClientConnection, codec: Codec<V>): KeyMesh<V> {
  const backend = { ...backendOf(router), tokens }
  backend.context.warn = emitWarning
  return openKeyMesh(backend, defaults, codec)
}

function openOnDemand(options: ClientOptions): ClientConnection {
  checkNames(options, CLIENT_OPTIONS)
  const connector = connectorFor(options)
  const defaults = defaultsOf(options)
  const { timeoutMs } = defaults
  const { tokens, source, handshakeMs } = loginOf(connector, options.token, timeoutMs)
  const transport = connector.openOnDemand(handshakeMs, source)
  const router = newRouter(connector, transport, { timeoutMs, tokens, isTool: false })
  // Until it is loaded, slower code computes the same hash.
  void loadHash()
  return { router, tokens, defaults }
}

/** Resolves when the router has received the cluster map. */
export async function openClient(
  options: ConnectOptions,
  observer?: ConnectObserver,
  isTool = false
): Promise<ClientConnection> {
  const connector = connectorFor(options)
  const { seeds, timers } = connector
  const defaults = defaultsOf(options)
  const { timeoutMs } = defaults
  const waits = checkFlag(options.wait, 'wait') ?? true
  const signal = checkSignal(options.signal)
  signal?.throwIfAborted()
  const startedAt = realClock.monotonic()
  const { token } = options
  const first = token === undefined ? token : await readToken(token, connector, timeoutMs, signal)
  if (first === null) throw errorOf(LOGGED_OUT)
  const { tokens, source, handshakeMs } = loginOf(connector, token, timeoutMs, first)
  const tokenMs = tokens ? realClock.monotonic() - startedAt : 0
  await loadHash()
  const start = async (queuedMs: number): Promise<RequestRouter> => {
    const stalledMs = tokenMs + queuedMs
    if (stalledMs >= timeoutMs)
      throw errorOf(timedOut(timeoutMs, `not connected; ${seeds.join(', ')}`).failure)
    const transport = await connector.open(handshakeMs, source)
    const settings = { timeoutMs, tokens, isTool, failsFast: !waits }
    const router = newRouter(connector, transport, settings, observer)
    const cancelNotice = timers.after(WAITING_NOTICE_MS, () =>
      observer?.onWaiting?.(router.connectionProblem)
    )
    try {
      await runOperation(firstMap(router, timeoutMs, stalledMs), signal).finally(cancelNotice)
    } catch (error) {
      await new Promise<void>((done) => router.close(done, 0))
      throw error
    }
    return router
  }
  const router = await connector.queue(`${seeds} ${timeoutMs} ${waits}`, start, signal)
  return { router, tokens, defaults }
}

function defaultsOf(options: ClientOptions): Defaults {
  return {
    timeoutMs: checkTimeout(options.timeout) ?? TIMEOUT_MS_DEFAULT,
    consistency: checkConsistency(options.consistency) ?? 'strong',
    retryOverloaded: checkFlag(options.retryOverloaded, 'retryOverloaded')
  }
}

interface RouterSettings extends Pick<ClientConnection, 'tokens'> {
  readonly timeoutMs: number
  readonly isTool: boolean
  readonly failsFast?: boolean
}

function newRouter(
  connector: Connector,
  transport: RouterTransport,
  { tokens, failsFast = false, ...site }: RouterSettings,
  { onOutOfReach }: ConnectObserver = connector
): RequestRouter {
  const { seeds, timers, hasSingleLink } = connector
  const shared = { seeds, timers, clock: realClock }
  const sites = new SiteSelector(transport, { ...shared, ...site })
  const router = new RequestRouter({
    ...shared,
    random: systemRandom(),
    transport: tokens?.wrap(sites) ?? sites,
    linkObserver: traceConnections(),
    siteEvents: sites,
    tokenEvents: tokens,
    checkFirstView: refusalOf,
    hasSingleLink,
    failsFast,
    onOutOfReach
  })
  router.startOnDemand()
  return router
}

/** What a transport needs to log in. `first` is the token, if it has been read already. */
function loginOf(
  connector: Connector,
  option: ConnectOptions['token'],
  timeoutMs: number,
  first?: string
): { handshakeMs: number; source?: TokenSource; tokens?: TokenRefresh } {
  // The caller's timeout decides how slow a handshake may be, but later calls may have longer ones.
  const handshakeMs = Math.max(timeoutMs, TIMEOUT_MS_DEFAULT)
  if (option === undefined) return { handshakeMs }
  if (typeof option !== 'function') {
    const token = first ?? checkTokenText(option, connector)
    return { handshakeMs, source: () => token }
  }
  const tokens = new TokenRefresh(first, {
    warn: emitWarning,
    readToken: (stopped) => readToken(option, connector, handshakeMs, stopped),
    clock: realClock,
    timers: connector.timers,
    random: systemRandom()
  })
  return { handshakeMs, tokens, source: tokens.source }
}

/** Waits for the cluster map. `stalledMs` is the part of the timeout that has already passed. */
function* firstMap(router: RequestRouter, timeoutMs: number, stalledMs: number) {
  const map = request(router, { kind: 'await-map' }, { timeoutMs: NEVER })
  const outcome = yield* within(router.timers, timeoutMs - stalledMs, map)
  return outcome ?? timedOut(timeoutMs, router.connectionProblem)
}

/** Why the client cannot use the cluster. A node of this build upgrades an old cluster itself. */
function refusalOf({ refusal, map, versions = new Map() }: ClusterView): Failure | undefined {
  if (refusal?.code === 'unauthenticated') return refusal
  const isBeingUpgraded = [...versions.values()].includes(PROTOCOL_VERSION)
  if (isServedVersion(map.clusterVersion) || isBeingUpgraded) return undefined
  const message =
    `the cluster runs version ${map.clusterVersion}, but this program needs version ` +
    `${SERVED_VERSION_MIN}; run "keymesh cluster upgrade" with the program that the nodes run`
  return failure('too_few_nodes', message)
}

function timedOut(timeoutMs: number, problem: string): Failed {
  const message =
    `could not connect to the cluster within ${timeoutMs} ms (${problem}); ` +
    'check that a node is running at one of the seed addresses'
  return { ok: false, failure: failure('unavailable', message) }
}

function connectorFor({ seeds, token, clusterKey }: ConnectOptions): Connector {
  if (seeds === undefined) return libp2pConnector({ seeds, token, clusterKey })
  if (typeof seeds !== 'string' && !Array.isArray(seeds))
    throw invalid(
      'seeds must be an address such as /ip4/127.0.0.1/tcp/7101, or an array of addresses'
    )
  const list = [seeds].flat().map(String).flatMap(splitList)
  if (list.length === 0)
    throw invalid('seeds is empty; pass at least one address, such as /ip4/127.0.0.1/tcp/7101')
  const options = { seeds: list, token, clusterKey }
  return list.some(isSocketUrl) ? socketConnector(options) : libp2pConnector(options)
}
