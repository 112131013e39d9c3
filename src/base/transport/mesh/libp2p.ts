import { noise, pureJsCrypto } from '@chainsafe/libp2p-noise'
import { tcp } from '@libp2p/tcp'
import { JSDOM_ADVICE, utf8 } from '../../protocol/bytes.ts'
import type { ListenFailure } from '../errors.ts'
import type { PeerTraffic } from '../traffic.ts'
import type { ClusterKeys, Link, Transport } from '../transport.ts'
import { hasFastAes, withAesGcm } from './aes-gcm.ts'
import { withHandshakeErrors } from './libp2p-errors.ts'
import { containedNoise } from './libp2p-exceptions.ts'
import { openHost, prologueOf } from './libp2p-host.ts'
import type { NoiseFactory } from './libp2p-internals.ts'
import { type LinkBounds, Links } from './links.ts'
import { countedNoise, RECORDS_MAX } from './nonce-counter.ts'
import { hasNativeChaCha, withOpenSsl } from './openssl-ciphers.ts'

export interface Libp2pTransportOptions extends ClusterKeys {
  /** A key from `generateIdentity`. Clients pass undefined to get a temporary identity. */
  readonly privateKey: Uint8Array | undefined
  /** The multiaddrs to listen on; empty for a client. Port 0 selects a free port. */
  readonly listen: readonly string[]
  /** Addresses to advertise. If empty, the listen addresses are advertised. */
  readonly announce: readonly string[]
  /** A client dials nodes and accepts no connections. */
  readonly role: Link['role']
  /** If this is false, only clients can link to this node. Default: true. */
  readonly acceptsNodes?: boolean
  /** The most connections that each address accepts, finished or not. Default: no limit. */
  readonly socketsMax?: number
  readonly bounds?: Partial<LinkBounds>
}

/** Connections reserved for nodes, so that clients cannot cut a node off from its quorum. */
const NODES_MAX = 1_024
/** The same for a low limit on sockets. */
const CLIENT_SHARE_MAX = 0.8
const KEY_ID_TAG = utf8('keymesh/key-id/')
/** No round trip is known before a link exists. These times allow for about 2 s; see Dialler. */
const BOUNDS: LinkBounds = {
  helloTimeoutMs: 5_000,
  dialTimeoutMs: 3_000,
  upgradeTimeoutMs: 3_000,
  acceptTimeoutMs: 30_000,
  clientsMax: 1_200,
  queuedBytesMax: 16 * 1024 * 1024,
  closeTimeoutMs: 500,
  drainTimeoutMs: 60_000,
  stopTimeoutMs: 1_800,
  renewAfterRecords: RECORDS_MAX / 2
}

export interface Libp2pTransport extends Transport {
  /** Traffic counters for each node, and one total for all clients. */
  traffic(): readonly PeerTraffic[]
  /** The configured addresses on which listening failed; at least one other succeeded. */
  readonly listenFailures: readonly ListenFailure[]
}

/**
 * Opens a transport over TCP, Noise and yamux. It listens immediately, but establishes links only
 * after `start`. Rejects with ListenError if listening fails on all addresses.
 */
export async function openLibp2p(options: Libp2pTransportOptions): Promise<Libp2pTransport> {
  checkRuntime()
  const { socketsMax = Number.POSITIVE_INFINITY } = options
  const clientsMax = Math.min(BOUNDS.clientsMax, Math.floor(socketsMax * CLIENT_SHARE_MAX))
  const bounds = { ...BOUNDS, clientsMax, ...options.bounds }
  const host = await openHost({
    privateKey: options.privateKey,
    listen: options.listen,
    announce: options.announce,
    connectionsMax: bounds.clientsMax + NODES_MAX,
    acceptTimeoutMs: bounds.acceptTimeoutMs,
    tcp: tcp(Number.isFinite(socketsMax) ? { maxConnections: socketsMax } : {}),
    encrypters: await encryptersOf(options)
  })
  const links = new Links(host, options.role, bounds)
  if (options.role === 'node') await links.listen(options.acceptsNodes)
  return links
}

/**
 * Returns the Noise protocols in the order in which a dialler proposes them. Each cluster key has
 * its own protocol name, because a listener must know the key before the handshake begins. `/noise`
 * comes last. Peers without a key use it, and a peer with another key learns from it what is wrong.
 */
async function encryptersOf({ clusterKey, oldClusterKey }: ClusterKeys): Promise<NoiseFactory[]> {
  const keys = [clusterKey, oldClusterKey].filter((key) => key !== undefined)
  const named = keys.map(async (key): Promise<NoiseFactory> => {
    const prologue = await prologueOf(key)
    const digest = await crypto.subtle.digest('SHA-256', Buffer.concat([KEY_ID_TAG, key]))
    const protocol = `/keymesh/noise/${Buffer.from(digest, 0, 8).toString('hex')}`
    return (components) => Object.assign(noiseWith(prologue)(components), { protocol })
  })
  return [...(await Promise.all(named)), noiseWith(await prologueOf(keys.at(-1)))]
}

function noiseWith(prologueBytes: Uint8Array): NoiseFactory {
  return withHandshakeErrors(containedNoise(countedNoise(fastestNoise(prologueBytes))))
}

let offersAes: boolean | undefined

function fastestNoise(prologueBytes: Uint8Array): NoiseFactory {
  if (!hasNativeChaCha()) return noise({ prologueBytes, crypto: pureJsCrypto })
  const factory = withOpenSsl(noise({ prologueBytes }))
  offersAes ??= hasFastAes()
  return offersAes ? withAesGcm(factory) : factory
}

/** Rejects jsdom, where libp2p loads but every handshake fails. */
function checkRuntime(): void {
  // libp2p sends corrupt data if a Buffer is not an instance of the global Uint8Array.
  if (globalThis.Buffer === undefined || Buffer.alloc(0) instanceof Uint8Array) return
  throw new Error(
    `this environment replaces the global Uint8Array of Node.js, as jsdom does; ${JSDOM_ADVICE}`
  )
}
