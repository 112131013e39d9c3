import { yamux } from '@chainsafe/libp2p-yamux'
import { generateKeyPair, privateKeyFromProtobuf, privateKeyToProtobuf } from '@libp2p/crypto/keys'
import { type Connection, FaultTolerance, type Stream } from '@libp2p/interface'
import { peerIdFromPrivateKey, peerIdFromString } from '@libp2p/peer-id'
import { multiaddr } from '@multiformats/multiaddr'
import { createLibp2p, type Libp2p, type Libp2pOptions } from 'libp2p'
import { utf8 } from '../protocol/bytes.ts'
import { ListenError, type ListenFailure } from './errors.ts'
import { checkMultistreamHeader } from './libp2p-errors.ts'
import { containedMuxer, containListener, containSocket } from './libp2p-exceptions.ts'
import { Listeners, observedTcp, type TcpFactory } from './libp2p-tcp.ts'
import type { PeerId } from './transport.ts'

const MIB = 1024 * 1024

/** One process of libp2p, reduced to what a transport needs of it. */
export interface Host {
  readonly self: PeerId
  /** What is announced, or else what it listens on; with the `/p2p` suffix. */
  addresses(): readonly string[]
  /** Configured addresses on which it does not listen. */
  readonly failures: readonly ListenFailure[]
  /** Rejects with what libp2p says; see `dialFailureOf`. */
  connect(address: string, signal: AbortSignal): Promise<Connection>
  /** Calls `accept` for each stream of `protocol` that a peer opens. */
  handle(
    protocol: string,
    onStream: (stream: Stream, connection: Connection) => void
  ): Promise<void>
  /** Calls `opened` for each connection that a peer dialled, before its first stream. */
  onInbound(onConnection: (connection: Connection) => void): void
  stop(): Promise<void>
}

export interface HostOptions {
  /** See `generateIdentity`; undefined: a fresh one. */
  readonly privateKey: Uint8Array | undefined
  readonly listen: readonly string[]
  /** Told to others instead of what we listen on; empty: the latter. */
  readonly announce: readonly string[]
  readonly connectionsMax: number
  readonly dialTimeoutMs: number
  readonly tcp: TcpFactory
  readonly encrypters: NonNullable<Libp2pOptions['connectionEncrypters']>
}

/**
 * libp2p, listening on at least one of the addresses. Rejects with ListenError if there is none.
 */
export async function openHost(options: HostOptions): Promise<Host> {
  const key = options.privateKey
  const listeners = new Listeners()
  const transport = observedTcp(options.tcp, {
    connection: (connection) => {
      containSocket(connection)
      checkMultistreamHeader(connection)
    },
    listener: (listener) => {
      containListener(listener)
      listeners.add(listener)
    }
  })
  const libp2p = await createLibp2p({
    ...(key === undefined ? {} : { privateKey: privateKeyFromProtobuf(key) }),
    addresses: { listen: [...options.listen] },
    transports: [transport],
    // What fails is in `listeners.failures`, with its reason.
    transportManager: { faultTolerance: FaultTolerance.NO_FATAL },
    connectionEncrypters: options.encrypters,
    streamMuxers: [containedMuxer(createMuxer())],
    connectionManager: {
      maxConnections: options.connectionsMax,
      // The defaults refuse the sixth connection a second of one machine, which a test cluster or a
      // proxy in front of clients is.
      inboundConnectionThreshold: 10_000,
      maxIncomingPendingConnections: options.connectionsMax,
      dialTimeout: options.dialTimeoutMs,
      addressDialTimeout: options.dialTimeoutMs,
      inboundUpgradeTimeout: options.dialTimeoutMs,
      reconnectRetries: 0
    },
    // It opens a stream every ten seconds to learn what our own heartbeats know.
    connectionMonitor: { enabled: false }
  })
  if (options.listen.length > 0 && listeners.addresses.length === 0) {
    await libp2p.stop()
    throw new ListenError(listeners.failures)
  }
  return createHost(libp2p, listeners, options.announce)
}

/**
 * The initial window stays at the default, which both sides must agree on. A window may grow only
 * to
 * 4 MiB: above the read buffer's bound a pause would abort the stream (measured).
 */
function createMuxer(): ReturnType<typeof yamux> {
  return yamux({
    maxInboundStreams: 8,
    maxOutboundStreams: 8,
    keepAliveInterval: 15_000,
    streamOptions: {
      maxStreamWindowSize: 4 * MIB,
      maxReadBufferLength: 8 * MIB,
      maxWriteBufferLength: 32 * MIB
    }
  })
}

function createHost(libp2p: Libp2p, listeners: Listeners, announce: readonly string[]): Host {
  const self = libp2p.peerId.toString()
  // libp2p notes every peer for hours, and each client comes under a new name. We need none of it;
  // a note that cannot be dropped (the store is closing) costs a few bytes and no more.
  libp2p.addEventListener('connection:close', ({ detail }) => {
    libp2p.peerStore.delete(detail.remotePeer).catch(() => undefined)
  })
  return {
    self,
    // Not `getMultiaddrs()`: it leaves out public addresses and names until other peers, asked by a
    // service that we do not run, have confirmed them.
    addresses: () => {
      const dialable = announce.length > 0 ? announce : listeners.addresses
      const suffix = `/p2p/${self}`
      return dialable.map((address) => (address.endsWith(suffix) ? address : address + suffix))
    },
    failures: listeners.failures,
    // `force`: an existing connection may be one that its other side is about to give up.
    connect: async (address, signal) =>
      await libp2p.dial(multiaddr(address), { signal, force: true }),
    handle: (protocol, onStream) =>
      libp2p.handle(protocol, onStream, { maxInboundStreams: 1, maxOutboundStreams: 1 }),
    onInbound: (onConnection) => {
      libp2p.addEventListener('connection:open', ({ detail }) => {
        if (detail.direction === 'inbound') onConnection(detail)
      })
    },
    stop: async () => {
      await libp2p.stop()
    }
  }
}

/**
 * What both sides of a noise handshake must agree on. A stranger without the key, or a program that
 * speaks something else, does not get past the handshake, at no cost per byte. The key must have
 * full entropy: one handshake is enough to test a guess.
 */
export async function prologueOf(clusterKey: Uint8Array | undefined): Promise<Uint8Array> {
  const tag = utf8('keymesh/1/')
  if (clusterKey === undefined) return tag
  const digest = await crypto.subtle.digest('SHA-256', new Uint8Array(clusterKey))
  const prologue = new Uint8Array(tag.length + digest.byteLength)
  prologue.set(tag)
  prologue.set(new Uint8Array(digest), tag.length)
  return prologue
}

const DIALABLE = /^(ip6zone\/)?(ip4|ip6|dns|dns4|dns6)\/tcp(\/p2p)?$/

/** Whether the transport can dial `address`: an ip or host name, a tcp port, perhaps `/p2p/ID`. */
export function isDialable(address: string): boolean {
  try {
    const parts = multiaddr(address).getComponents()
    for (const { name, value = '' } of parts) {
      if (name === 'p2p') peerIdFromString(value)
      if (name === 'tcp' && Number(value) === 0) return false
    }
    return DIALABLE.test(parts.map(({ name }) => name).join('/'))
  } catch {
    // Both parsers throw at text that is no address, or names no peer.
    return false
  }
}

/** A new Ed25519 identity: the private key as a libp2p protobuf (68 bytes). Keep it secret. */
export async function generateIdentity(): Promise<Uint8Array> {
  return privateKeyToProtobuf(await generateKeyPair('Ed25519'))
}

/**
 * The name an identity is known by. Throws when `privateKey` is not what `generateIdentity` made.
 */
export function peerIdOf(privateKey: Uint8Array): PeerId {
  return peerIdFromPrivateKey(privateKeyFromProtobuf(privateKey)).toString()
}
