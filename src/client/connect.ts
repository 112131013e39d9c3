import { realClock, realTimers, systemRandom } from '../platform/system.ts'
import { toUint8Array } from '../protocol/bytes.ts'
import { errorOf, failure, invalid } from '../protocol/errors.ts'
import { TIMEOUT_MS_DEFAULT } from '../protocol/limits.ts'
import { loadHash } from '../protocol/partitioning.ts'
import { RequestRouter } from '../routing/driver.ts'
import { openLibp2p } from '../transport/libp2p.ts'
import { isDialable } from '../transport/libp2p-host.ts'
import { multiaddrOf, type Transport } from '../transport/transport.ts'
import type { Codec, ConnectOptions, KeyMesh, Multiaddr } from './api.ts'
import { checkCodec, checkConsistency, checkNames, checkSignal, checkTimeout } from './arguments.ts'
import { jsonOrText } from './codecs.ts'
import { type Defaults, openKeyMesh } from './keymesh.ts'

const OPTIONS: readonly (keyof ConnectOptions | 'codec')[] = [
  'seeds',
  'clusterKey',
  'codec',
  'timeout',
  'consistency',
  'wait',
  'signal'
]
const SEED_DEFAULT = '/ip4/127.0.0.1/tcp/7101'

/**
 * Finds the cluster through any of `seeds`. Rejects with `unavailable` when none answers with the
 * cluster's map in time.
 */
export async function connect(options?: ConnectOptions): Promise<KeyMesh>
export async function connect<V>(options: ConnectOptions & { codec: Codec<V> }): Promise<KeyMesh<V>>
export async function connect<V>(
  options: ConnectOptions & { codec?: Codec<V> } = {}
): Promise<KeyMesh<V>> {
  checkNames(options, OPTIONS)
  const codec = checkCodec(options.codec) ?? jsonOrText<V>()
  const { router, defaults } = await openClient(options)
  return openKeyMesh(router, defaults, codec)
}

export interface ClientConnection {
  /** Knows the cluster's map. */
  readonly router: RequestRouter
  readonly defaults: Defaults
}

/** After so long whoever waits for `connect` is told what for. */
const WAITING_NOTICE_MS = 1_000

/** Takes what a client has to say to people. */
export interface ConnectObserver {
  /** There is no cluster after a second: what stands in the way. */
  readonly onWaiting?: (situation: string) => void
  /** See DriverOptions. */
  readonly onOutOfReach?: (addresses: readonly string[]) => void
}

/** What is behind `connect`, for our own commands that look at the cluster itself. */
export async function openClient(
  options: ConnectOptions,
  { onWaiting, onOutOfReach }: ConnectObserver = { onOutOfReach: warnOutOfReach }
): Promise<ClientConnection> {
  const seeds = checkSeeds(options.seeds)
  const clusterKey = checkClusterKey(options.clusterKey)
  const timeoutMs = checkTimeout(options.timeout) ?? TIMEOUT_MS_DEFAULT
  const consistency = checkConsistency(options.consistency) ?? 'strong'
  const waits = checkWait(options.wait)
  const signal = checkSignal(options.signal)
  signal?.throwIfAborted()
  await loadHash()
  const transport = await openTransport(clusterKey)
  const router = new RequestRouter({
    random: systemRandom(),
    seeds,
    transport,
    timers: realTimers,
    clock: realClock,
    ...(onOutOfReach === undefined ? {} : { onOutOfReach })
  })
  const cancelNotice = realTimers.after(WAITING_NOTICE_MS, () =>
    onWaiting?.(router.connectionProblem)
  )
  try {
    await waitForClusterMap(router, { timeoutMs, signal, waits })
  } finally {
    cancelNotice()
  }
  return { router, defaults: { timeoutMs, consistency } }
}

const WARNING_ADDRESSES_MAX = 10

/** A library has no log of its own: `process.on('warning')` and --disable-warning take this one. */
function warnOutOfReach(addresses: readonly string[]): void {
  const more =
    addresses.length > WARNING_ADDRESSES_MAX
      ? ` and ${addresses.length - WARNING_ADDRESSES_MAX} more`
      : ''
  const list = addresses.slice(0, WARNING_ADDRESSES_MAX).join('; ')
  const message =
    `some nodes cannot be dialled from here (${list}${more}). ` +
    'Another node sends requests on to them, which takes longer. If these nodes run, open their ' +
    'addresses, or start them with --announce and addresses that clients can dial'
  globalThis.process?.emitWarning(message, { type: 'KeyMeshWarning', code: 'KEYMESH_OUT_OF_REACH' })
}

async function openTransport(clusterKey: Uint8Array | undefined): Promise<Transport> {
  const role = 'client' as const
  try {
    return await openLibp2p({ privateKey: undefined, listen: [], announce: [], clusterKey, role })
  } catch (cause) {
    const reason = cause instanceof Error ? cause.message : String(cause)
    const message = `the libp2p transport could not be opened: ${reason}`
    throw errorOf(failure('unavailable', message), { cause })
  }
}

/** Resolves once the map is known. Otherwise closes the driver and rejects. */
function waitForClusterMap(
  router: RequestRouter,
  options: {
    readonly timeoutMs: number
    readonly signal: AbortSignal | undefined
    readonly waits: boolean
  }
): Promise<void> {
  const { timeoutMs, signal, waits } = options
  return new Promise((resolve, reject) => {
    const finish = (settle: () => void): void => {
      stopTimer()
      signal?.removeEventListener('abort', onAbort)
      settle()
    }
    const fail = (reason: unknown): void => finish(() => router.close(() => reject(reason), 0))
    const onAbort = (): void => fail(signal?.reason)
    const stopTimer = realTimers.after(timeoutMs, () => {
      const message =
        `no node sent the cluster map within ${timeoutMs} ms (${router.connectionProblem}); ` +
        'check that the seeds are right and that a node runs there'
      fail(errorOf(failure('unavailable', message)))
    })
    signal?.addEventListener('abort', onAbort, { once: true })
    if (signal?.aborted) onAbort()
    else
      router.start(
        () => finish(resolve),
        (failed) => fail(errorOf(failed)),
        { waits }
      )
  })
}

function checkWait(wait: unknown): boolean {
  if (wait === undefined || typeof wait === 'boolean') return wait ?? true
  throw invalid('wait is true or false')
}

function checkSeeds(seeds: Multiaddr | readonly Multiaddr[] | undefined): readonly Multiaddr[] {
  if (seeds === undefined) return [SEED_DEFAULT]
  if (typeof seeds !== 'string' && !Array.isArray(seeds)) {
    throw invalid(`seeds is a multiaddr or an array of them; one looks like ${SEED_DEFAULT}`)
  }
  const input: readonly unknown[] = typeof seeds === 'string' ? [seeds] : [...seeds]
  const list = input.map((seed) => (typeof seed === 'string' ? multiaddrOf(seed) : String(seed)))
  if (list.length === 0) throw invalid(`seeds is empty: name one node, as in ${SEED_DEFAULT}`)
  for (const seed of list) {
    if (/\s/.test(seed) || !isDialable(seed)) {
      const example = `one looks like ${SEED_DEFAULT}, with or without /p2p/ID`
      throw invalid(`seeds: ${seed} is no address of a node; ${example}`)
    }
  }
  return list
}

const CLUSTER_KEY_BYTES = 32

function checkClusterKey(key: string | Uint8Array | undefined): Uint8Array | undefined {
  if (key === undefined) return undefined
  if (typeof key === 'string' && /^[0-9a-fA-F]{64}$/.test(key)) {
    const pair = (i: number): number => Number.parseInt(key.slice(2 * i, 2 * i + 2), 16)
    return Uint8Array.from({ length: CLUSTER_KEY_BYTES }, (_, i) => pair(i))
  }
  const bytes = toUint8Array(key)
  if (bytes?.length === CLUSTER_KEY_BYTES) return new Uint8Array(bytes)
  throw invalid('clusterKey is 64 hex digits or 32 bytes (openssl rand -hex 32)')
}
