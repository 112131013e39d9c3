import {
  generateKeyPair,
  privateKeyFromProtobuf,
  privateKeyToProtobuf,
  publicKeyFromRaw
} from '@libp2p/crypto/keys'
import { type Connection, FaultTolerance, type Stream } from '@libp2p/interface'
import { peerIdFromPrivateKey, peerIdFromString } from '@libp2p/peer-id'
import { yamux } from '@libp2p/yamux'
import { multiaddr } from '@multiformats/multiaddr'
import { createLibp2p, type Libp2p, type Libp2pOptions } from 'libp2p'
import { realClock } from '../../platform/system.ts'
import { concatBytes, utf8 } from '../../protocol/bytes.ts'
import { ListenError, type ListenFailure } from '../errors.ts'
import type { PeerId } from '../transport.ts'
import { checkMultistreamHeader } from './libp2p-errors.ts'
import { containedMuxer, containListener, containSocket } from './libp2p-exceptions.ts'
import { Handshakes } from './libp2p-handshakes.ts'
import { Listeners, observedTcp, type TcpFactory } from './libp2p-tcp.ts'

const MIB = 1024 * 1024
/** libp2p's own limit of a dial. It is longer than a node waits for an inbound connection. */
const ADDRESS_DIAL_MS_MAX = 60_000

export interface Host {
  readonly self: PeerId
  /** The announced addresses, or else the listen addresses, with the `/p2p` suffix. */
  addresses(): readonly string[]
  readonly failures: readonly ListenFailure[]
  readonly handshakes: Handshakes
  /**
   * Calls `onConnected` when the TCP connection is open. Rejects with
   * a libp2p error, which `dialFailureOf` classifies.
   */
  connect(address: string, signal: AbortSignal, onConnected?: () => void): Promise<Connection>
  handle(
    protocol: string,
    onStream: (stream: Stream, connection: Connection) => void
  ): Promise<void>
  /** Calls `onConnection` for each inbound connection, before its first stream. */
  onInbound(onConnection: (connection: Connection) => void): void
  stop(): Promise<void>
}

export interface HostOptions {
  /** A key from `generateIdentity`, or undefined to generate a temporary one. */
  readonly privateKey: Uint8Array | undefined
  readonly listen: readonly string[]
  /** Addresses to advertise. If empty, the listen addresses are advertised. */
  readonly announce: readonly string[]
  readonly connectionsMax: number
  /** The time limit for setting up Noise and yamux on an inbound connection. */
  readonly acceptTimeoutMs: number
  readonly tcp: TcpFactory
  readonly encrypters: NonNullable<Libp2pOptions['connectionEncrypters']>
}

const DIALABLE = /^(ip6zone\/)?(ip4|ip6|dns|dns4|dns6)\/tcp(\/p2p)?$/

/** Starts libp2p. Rejects with ListenError if listening fails on all configured addresses. */
export async function openHost(options: HostOptions): Promise<Host> {
  const key = options.privateKey
  const listeners = new Listeners()
  const handshakes = new Handshakes(realClock)
  const transport = observedTcp(options.tcp, {
    connection: (connection) => {
      containSocket(connection)
      checkMultistreamHeader(connection)
      handshakes.onOpened(connection)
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
    // Do not throw if listening on an address fails. Such errors are collected in
    // `listeners.failures`.
    transportManager: { faultTolerance: FaultTolerance.NO_FATAL },
    connectionEncrypters: options.encrypters,
    streamMuxers: [containedMuxer(createMuxer())],
    connectionManager: {
      maxConnections: options.connectionsMax,
      // The default of five connections per second and host is too low for a local cluster or for
      // clients behind a proxy.
      inboundConnectionThreshold: 10_000,
      maxIncomingPendingConnections: options.connectionsMax,
      addressDialTimeout: ADDRESS_DIAL_MS_MAX,
      inboundUpgradeTimeout: options.acceptTimeoutMs,
      reconnectRetries: 0
    },
    // KeyMesh has its own heartbeats, and the monitor would open a stream every ten seconds.
    connectionMonitor: { enabled: false }
  })
  if (options.listen.length > 0 && listeners.addresses.length === 0) {
    await libp2p.stop()
    throw new ListenError(listeners.failures)
  }
  return createHost(libp2p, listeners, handshakes, options.announce)
}

/**
 * The initial window keeps its default, because both sides must agree on it. The maximum window
 * also limits a frame, and must stay below the read buffer limit, or a pause would abort the
 * stream.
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

function createHost(
  libp2p: Libp2p,
  listeners: Listeners,
  handshakes: Handshakes,
  announce: readonly string[]
): Host {
  const self = libp2p.peerId.toString()
  // libp2p remembers each peer for hours, and every client has a new id, so the entries would pile
  // up. Deleting can fail while the store is closing, which is harmless.
  libp2p.addEventListener('connection:close', ({ detail }) => {
    libp2p.peerStore.delete(detail.remotePeer).catch(() => undefined)
  })
  return {
    self,
    // Do not use libp2p's `getMultiaddrs()`: it omits public addresses and DNS names until peers
    // have confirmed them, through a service that KeyMesh does not run.
    addresses: () => {
      const dialable = announce.length > 0 ? announce : listeners.addresses
      const suffix = `/p2p/${self}`
      return dialable.map((address) => (address.endsWith(suffix) ? address : address + suffix))
    },
    failures: listeners.failures,
    handshakes,
    // `force` avoids reusing a connection that the peer may be about to close.
    connect: async (address, signal, onConnected) => {
      const onProgress = ({ type }: { readonly type: string }): void => {
        if (type === 'upgrader:encrypt-outbound-connection') onConnected?.()
      }
      return await libp2p.dial(multiaddr(address), { signal, force: true, onProgress })
    },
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
 * Derives the Noise prologue from the cluster key. The handshake fails unless both sides have the
 * same prologue, so no second layer of encryption is needed. The key must be random rather than a
 * password, because one handshake lets an attacker test guesses.
 */
export async function prologueOf(clusterKey: Uint8Array | undefined): Promise<Uint8Array> {
  const tag = utf8('keymesh/1/')
  if (clusterKey === undefined) return tag
  const digest = await crypto.subtle.digest('SHA-256', new Uint8Array(clusterKey))
  return concatBytes([tag, new Uint8Array(digest)])
}

/** Whether `address` has an IP address or host name, a TCP port, and optionally `/p2p/ID`. */
export function isDialable(address: string): boolean {
  try {
    const parts = multiaddr(address).getComponents()
    for (const { name, value = '' } of parts) {
      if (name === 'p2p') peerIdFromString(value)
      if (name === 'tcp' && Number(value) === 0) return false
    }
    return DIALABLE.test(parts.map(({ name }) => name).join('/'))
  } catch {
    // The multiaddr or its peer id is malformed.
    return false
  }
}

/** A new Ed25519 identity: the private key as a libp2p protobuf (68 bytes). Keep it secret. */
export async function generateIdentity(): Promise<Uint8Array> {
  return privateKeyToProtobuf(await generateKeyPair('Ed25519'))
}

/** Throws if `privateKey` is not a valid libp2p private key. */
export function peerIdOf(privateKey: Uint8Array): PeerId {
  return peerIdFromPrivateKey(privateKeyFromProtobuf(privateKey)).toString()
}

/** Whether `privateKey` is a libp2p private key whose private and public halves belong together. */
export function isKeyPair(privateKey: Uint8Array): boolean {
  try {
    const key = privateKeyFromProtobuf(privateKey)
    const message = Uint8Array.of(0)
    return key.publicKey.verify(message, key.sign(message) as Uint8Array) === true
  } catch {
    // libp2p throws errors of several classes for bytes that are no key.
    return false
  }
}

/** Checks an Ed25519 signature. On Node.js, libp2p returns the result itself and not a promise. */
export function verifySignature(
  key: Uint8Array,
  message: Uint8Array,
  signature: Uint8Array
): boolean {
  return publicKeyFromRaw(key).verify(message, signature) === true
}
