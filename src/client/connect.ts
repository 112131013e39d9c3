import { errorMessage } from '../base/platform/errors.ts'
import { realClock, realTimers, systemRandom } from '../base/platform/system.ts'
import { TaskQueues } from '../base/platform/task-queues.ts'
import { errorOf, failure, invalid } from '../base/protocol/errors.ts'
import { TIMEOUT_MS_DEFAULT } from '../base/protocol/limits.ts'
import { loadHash } from '../base/protocol/partitioning.ts'
import { openLibp2p } from '../base/transport/libp2p.ts'
import { isDialable, verifySignature } from '../base/transport/libp2p-host.ts'
import {
  type ClusterKeys,
  multiaddrOf,
  parseClusterKeys,
  type Transport
} from '../base/transport/transport.ts'
import type { Codec, Consistency, KeyMesh, Multiaddr } from './api.ts'
import {
  checkCodec,
  checkConsistency,
  checkFlag,
  checkNames,
  checkSignal,
  checkTimeout
} from './arguments.ts'
import { jsonOrText } from './codecs.ts'
import { backendOf, type Defaults, openKeyMesh } from './keymesh.ts'
import { RequestRouter } from './routing/request-router.ts'
import type { RouterTransport } from './routing/types.ts'
import { traceConnections } from './tracing.ts'

const OPTIONS: readonly (keyof ConnectOptions | 'codec')[] = [
  'seeds',
  'clusterKey',
  'token',
  'codec',
  'timeout',
  'consistency',
  'retryOverloaded',
  'wait',
  'signal'
]
const TOKEN_SEED_DEFAULT = '/ip4/127.0.0.1/tcp/7201'
const SEED_DEFAULT = '/ip4/127.0.0.1/tcp/7101'
/**
 * `connect` refuses a node's HTTP token, which has no public key for verifying the node. Nor may
 * the node prove that it knows the token: anyone could use that proof to guess the token offline.
 */
const HTTP_TOKEN_ADVICE =
  "A node's HTTP token works only on its HTTP and Redis ports. Get a token from " +
  '"keymesh user add", or run "keymesh auth recover NAME --data DIR" on a node for an admin ' +
  'token. Before "keymesh auth enable", connect without a token'

/** Options of `connect`, which also accepts a `codec`. */
export interface ConnectOptions {
  /** Nodes to connect to first; one reachable node is enough. Default: `127.0.0.1:7101`. */
  seeds?: Multiaddr | readonly Multiaddr[]
  /**
   * The cluster's pre-shared key: 64 hex digits or 32 bytes. While the key is being changed, pass
   * both keys as `'NEW,OLD'`.
   */
  clusterKey?: string | Uint8Array
  /**
   * The token that `keymesh user add` printed. With it, `seeds` must be client addresses (default:
   * `127.0.0.1:7201`), and `clusterKey` is not used.
   */
  token?: string | undefined
  /** Time limit in milliseconds for `connect` and, by default, for each call. Default: 5,000. */
  timeout?: number
  /**
   * Whether `connect` retries until `timeout` while no node is reachable. If false, it rejects as
   * soon as every seed has failed once. Default: true.
   */
  wait?: boolean
  /** The consistency of reads that do not specify one. Default: `strong`. */
  consistency?: Consistency
  /** Whether calls on one key retry while the node is overloaded. Default: true. */
  retryOverloaded?: boolean
  /** Cancels `connect`. Has no effect once the client is connected. */
  signal?: AbortSignal
}

interface ClientConnection {
  /** A started router that has received the cluster map. */
  readonly router: RequestRouter
  readonly defaults: Defaults
}

const WAITING_NOTICE_MS = 1_000

interface ConnectObserver {
  /** Called once, with the reason, if connecting takes longer than WAITING_NOTICE_MS. */
  readonly onWaiting?: (situation: string) => void
  /** Called with the addresses of nodes that can be reached only through other nodes. */
  readonly onOutOfReach?: (addresses: readonly string[]) => void
}

const WARNING_ADDRESSES_MAX = 10

/**
 * At most eight clients with the same seeds connect at a time. A queued client does not time out as
 * long as clients ahead of it keep connecting successfully.
 */
const connecting = new TaskQueues(8, realClock)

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
export async function connect<V>(options: ConnectOptions & { codec: Codec<V> }): Promise<KeyMesh<V>>
export async function connect<V>(
  options: ConnectOptions & { codec?: Codec<V> } = {}
): Promise<KeyMesh<V>> {
  checkNames(options, OPTIONS)
  const codec = checkCodec(options.codec) ?? jsonOrText<V>()
  const { router, defaults } = await openClient(options)
  return openKeyMesh(backendOf(router), defaults, codec)
}

export async function openClient(
  options: ConnectOptions,
  { onWaiting, onOutOfReach }: ConnectObserver = { onOutOfReach: warnOutOfReach }
): Promise<ClientConnection> {
  const { token, seeds: given = token === undefined ? SEED_DEFAULT : TOKEN_SEED_DEFAULT } = options
  const seeds = checkSeeds(given)
  const keys = parseClusterKeys(options.clusterKey)
  if (keys === undefined) throw invalid('clusterKey must be 64 hex digits or 32 bytes')
  const timeoutMs = checkTimeout(options.timeout) ?? TIMEOUT_MS_DEFAULT
  const consistency = checkConsistency(options.consistency) ?? 'strong'
  const waits = checkFlag(options.wait, 'wait') ?? true
  const retryOverloaded = checkFlag(options.retryOverloaded, 'retryOverloaded')
  const signal = checkSignal(options.signal)
  signal?.throwIfAborted()
  await loadHash()
  const start = async (stalledMs: number): Promise<RequestRouter> => {
    if (stalledMs >= timeoutMs) throw timeoutError(timeoutMs, `not connected; ${seeds.join(', ')}`)
    const transport = await (token === undefined
      ? openTransport(keys, timeoutMs)
      : openTokenTransport(token, timeoutMs))
    const router = new RequestRouter({
      random: systemRandom(),
      seeds,
      transport: traceConnections(transport),
      timers: realTimers,
      clock: realClock,
      ...(onOutOfReach === undefined ? {} : { onOutOfReach })
    })
    const cancelNotice = realTimers.after(WAITING_NOTICE_MS, () =>
      onWaiting?.(router.connectionProblem)
    )
    try {
      await waitForClusterMap(router, { timeoutMs, stalledMs, signal, waits })
    } finally {
      cancelNotice()
    }
    return router
  }
  const router = await connecting.run(`${seeds} ${timeoutMs} ${waits}`, start, signal)
  return { router, defaults: { timeoutMs, consistency, retryOverloaded } }
}

/** Emits a process warning, which applications can handle or silence with --disable-warning. */
function warnOutOfReach(addresses: readonly string[]): void {
  const more =
    addresses.length > WARNING_ADDRESSES_MAX
      ? ` and ${addresses.length - WARNING_ADDRESSES_MAX} more`
      : ''
  const list = addresses.slice(0, WARNING_ADDRESSES_MAX).join('; ')
  const message =
    `some nodes cannot be dialled from here (${list}${more}). Other nodes forward requests ` +
    'to them, which is slower. If these nodes are running, check the firewall, or start them ' +
    'with --announce and addresses that clients can dial'
  globalThis.process?.emitWarning(message, { type: 'KeyMeshWarning', code: 'KEYMESH_OUT_OF_REACH' })
}

async function openTokenTransport(text: unknown, timeoutMs: number): Promise<RouterTransport> {
  const { parseToken, TOKEN_LENGTH, TOKEN_PREFIX } = await import('./auth/token.ts')
  const { CLIENT_ADDRESS_KEY, TokenTransport } = await import('./auth/token-transport.ts')
  if (typeof text !== 'string') throw invalid('token must be a string')
  const token = parseToken(text.trim())
  if (token === undefined) {
    const message =
      text.includes(TOKEN_PREFIX) || text.trim() === ''
        ? `the token is malformed: it has ${text.trim().length} characters. A token from ` +
          `"keymesh user add" has ${TOKEN_LENGTH} characters and begins with ${TOKEN_PREFIX}`
        : `the token is not a user's token, which begins with ${TOKEN_PREFIX}. ${HTTP_TOKEN_ADVICE}`
    throw errorOf(failure('unauthenticated', message))
  }
  return new TokenTransport(
    await openTransport({ clusterKey: CLIENT_ADDRESS_KEY }, timeoutMs),
    token,
    realTimers,
    verifySignature
  )
}

async function openTransport(keys: ClusterKeys, timeoutMs: number): Promise<Transport> {
  const role = 'client' as const
  // The caller's timeout decides how slow a handshake may be, but later calls may have longer ones.
  const handshakeMs = Math.max(timeoutMs, TIMEOUT_MS_DEFAULT)
  const bounds = { upgradeTimeoutMs: handshakeMs, helloTimeoutMs: handshakeMs }
  try {
    return await openLibp2p({
      privateKey: undefined,
      listen: [],
      announce: [],
      ...keys,
      role,
      bounds
    })
  } catch (cause) {
    const reason = errorMessage(cause)
    const message = `the libp2p transport could not be opened: ${reason}`
    throw errorOf(failure('unavailable', message), { cause })
  }
}

/** Starts the router. On failure, closes it before rejecting. */
function waitForClusterMap(
  router: RequestRouter,
  options: {
    readonly timeoutMs: number
    /** The part of `timeoutMs` that has already passed. */
    readonly stalledMs: number
    readonly signal: AbortSignal | undefined
    readonly waits: boolean
  }
): Promise<void> {
  const { timeoutMs, stalledMs, signal, waits } = options
  return new Promise((resolve, reject) => {
    const finish = (settle: () => void): void => {
      stopTimer()
      signal?.removeEventListener('abort', onAbort)
      settle()
    }
    const fail = (reason: unknown): void => finish(() => router.close(() => reject(reason), 0))
    const onAbort = (): void => fail(signal?.reason)
    const onReady = (): void => {
      const refusal = router.view?.refusal
      if (refusal?.code === 'unauthenticated') fail(errorOf(refusal))
      else finish(resolve)
    }
    const stopTimer = realTimers.after(timeoutMs - stalledMs, () =>
      fail(timeoutError(timeoutMs, router.connectionProblem))
    )
    signal?.addEventListener('abort', onAbort, { once: true })
    if (signal?.aborted) onAbort()
    else router.start(onReady, (failed) => fail(errorOf(failed)), { waits })
  })
}

function timeoutError(timeoutMs: number, problem: string): Error {
  const message =
    `could not connect to the cluster within ${timeoutMs} ms (${problem}); ` +
    'check that a node is running at one of the seed addresses'
  return errorOf(failure('unavailable', message))
}

function checkSeeds(seeds: Multiaddr | readonly Multiaddr[]): readonly Multiaddr[] {
  if (typeof seeds !== 'string' && !Array.isArray(seeds)) {
    throw invalid(`seeds must be an address such as ${SEED_DEFAULT}, or an array of addresses`)
  }
  const input: readonly unknown[] = typeof seeds === 'string' ? [seeds] : [...seeds]
  const list = input.map((seed) => (typeof seed === 'string' ? multiaddrOf(seed) : String(seed)))
  if (list.length === 0)
    throw invalid(`seeds is empty; pass at least one address, such as ${SEED_DEFAULT}`)
  for (const seed of list) {
    if (/\s/.test(seed) || !isDialable(seed)) {
      const example = `use HOST:PORT or a multiaddr such as ${SEED_DEFAULT}`
      throw invalid(`seeds: ${seed} is not a valid node address; ${example}`)
    }
  }
  return list
}
