import type { ListenFailure } from './errors.ts'
import { withHandshakeErrors } from './libp2p-errors.ts'
import { containedNoise } from './libp2p-exceptions.ts'
import { openHost, prologueOf } from './libp2p-host.ts'
import { corkedTcp, patchCounts, patchedNoise } from './libp2p-patches.ts'
import { type LinkBounds, Links } from './links.ts'
import { countedNoise, RECORDS_MAX } from './nonce-counter.ts'
import type { PeerTraffic } from './traffic.ts'
import type { Link, Transport } from './transport.ts'

export interface Libp2pTransportOptions {
  /** See `generateIdentity`; undefined: a fresh one, for a client. */
  readonly privateKey: Uint8Array | undefined
  /** Multiaddrs; port 0 takes a free one. Empty for a client. */
  readonly listen: readonly string[]
  /** Told to others instead of what we listen on; empty: the latter. */
  readonly announce: readonly string[]
  /** Admits nodes and clients: only holders of the same key link. 32 random bytes. */
  readonly clusterKey: Uint8Array | undefined
  /** A client dials nodes and accepts nobody. */
  readonly role: Link['role']
  readonly bounds?: Partial<LinkBounds>
}

/** Kept for nodes, however many clients there are: without its links a node has no majority. */
const NODES_MAX = 1_024
const BOUNDS: LinkBounds = {
  helloTimeoutMs: 5_000,
  dialTimeoutMs: 3_000,
  clientsMax: 1_024,
  queuedBytesMax: 16 * 1024 * 1024,
  closeTimeoutMs: 500,
  stopTimeoutMs: 1_800,
  renewAfterRecords: RECORDS_MAX / 2
}

export interface Libp2pTransport extends Transport {
  /** What went over the links with each node, and with all clients. */
  traffic(): readonly PeerTraffic[]
  /** Configured addresses on which it does not listen, while it does on others. */
  readonly listenFailures: readonly ListenFailure[]
}

/**
 * A transport over libp2p: tcp, noise (see `prologueOf` for the cluster key), yamux. It listens
 * when this resolves, and links from `start` on. Rejects with ListenError when none of the
 * addresses can be listened on.
 */
export async function openLibp2p(options: Libp2pTransportOptions): Promise<Libp2pTransport> {
  checkRuntime()
  const bounds = { ...BOUNDS, ...options.bounds }
  const prologueBytes = await prologueOf(options.clusterKey)
  const host = await openHost({
    privateKey: options.privateKey,
    listen: options.listen,
    announce: options.announce,
    connectionsMax: bounds.clientsMax + NODES_MAX,
    dialTimeoutMs: bounds.dialTimeoutMs,
    tcp: corkedTcp({}, patchCounts),
    encrypters: [
      withHandshakeErrors(
        containedNoise(countedNoise(patchedNoise({ prologueBytes }, patchCounts)))
      )
    ]
  })
  const links = new Links(host, options.role, bounds)
  if (options.role === 'node') await links.listen()
  return links
}

/** Where libp2p loads, and then no handshake succeeds: on an older Node.js, and under jsdom. */
function checkRuntime(): void {
  const version = globalThis.process?.versions.node
  const [major = 0, minor = 0] = (version ?? '').split('.').map(Number)
  if (version !== undefined && (major < 22 || (major === 22 && minor < 12))) {
    throw new Error(`KeyMesh needs Node.js 22.12 or newer; this is ${version}`)
  }
  // libp2p asks `instanceof Uint8Array` of what Node.js made, and sends damaged bytes.
  if (globalThis.Buffer === undefined || Buffer.alloc(0) instanceof Uint8Array) return
  throw new Error(
    'this environment replaces the global Uint8Array of Node.js, as jsdom does; run this test ' +
      'file in the environment "node" (// @vitest-environment node, or @jest-environment node)'
  )
}
