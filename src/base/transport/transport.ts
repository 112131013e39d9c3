import type { Cancel } from '../platform/clock.ts'
import { toUint8Array } from '../protocol/bytes.ts'

/** A libp2p PeerId in text form. Nodes and clients each have one; a node's never changes. */
export type PeerId = string

/**
 * `main` carries requests and Raft messages. `bulk` is a separate stream for snapshot chunks and
 * large replies, so that they do not delay heartbeats. See also `quickerChannel`.
 */
export type Channel = 'main' | 'bulk'

/** A sender of large frames pauses while this much is queued, and continues on `drained`. */
export const DRAINED_BYTES = 256 * 1024
export const QUEUE_FULL = 'the send queue is full'
/** Data that arrives in pieces of this size fills its TCP segments, so more probably follows. */
export const RECEIVING_BYTES_MIN = 1_024
/** Each step of a handshake takes a round trip. A frozen process still accepts TCP connections. */
export const HANDSHAKE_GAP_MS = 1_000

/** Why a dial failed. DIAL_FAILURES has the message for each reason. */
export type DialFailure =
  /** The host refused the TCP connection, so the process is not running. */
  | 'refused'
  | 'timed-out'
  | 'unknown-host'
  /** There is no route to the host, or the connection broke. */
  | 'unreachable'
  /** The node has ended the connection in reply to a client's hello, as it does at its limit. */
  | 'too-many-clients'
  /** The cluster keys differ, or only one side has a key. */
  | 'wrong-key'
  /** The peer's id differs from the `/p2p` suffix of the address. */
  | 'wrong-peer'
  | 'not-keymesh'
  /** The server has answered in HTTP or TLS, as the HTTP port of a node does. */
  | 'http-port'
  /** The peer has the right key but no protocol version in common. */
  | 'incompatible'
  | 'self'
  /** These three occur only in a client with a token; see client/auth/token-transport.ts. */
  | 'not-client-address'
  | 'wrong-identity'
  | 'wrong-token'
  /** These two occur only over a WebSocket. Browsers do not tell why one could not be opened. */
  | 'no-socket'
  | 'no-token'
  /** The client waits for its token function; see client/auth/token-refresh.ts. */
  | 'stale-token'

/** A live connection to one peer; at most one per peer at any time. */
export interface Link {
  readonly peer: PeerId
  readonly role: 'node' | 'client'
  /** The bytes returned by the peer's `hello` handler. */
  readonly hello: Uint8Array
  /** The dialled address, or undefined for an inbound link. */
  readonly address: string | undefined
}

/** Decides whether a link may buffer a large frame that arrives in several pieces. */
export interface FrameGate {
  /**
   * Returns undefined to skip the frame. Otherwise the result is called once the frame is complete
   * or its link has ended. `progress` returns how much has arrived.
   */
  admit(bytes: number, progress: () => number): Cancel | undefined
  /** Gets the first 16 KiB of a skipped frame, after its end. May throw Malformed. */
  onSkipped(start: Uint8Array): void
}

/** Never called synchronously from a Transport method. An exception crashes the process. */
export interface TransportHandlers {
  /** Returns this side's hello (at most 64 KiB). `peerHello` is set for inbound connections. */
  hello(peerHello?: Uint8Array): Uint8Array
  /** Both sides have sent a hello. Frames are delivered only between `up` and `down`. */
  up(link: Link): void
  /**
   * The handler may keep the frame. It is a view into a buffer that is at most four times its size.
   * From OWN_BUFFER_BYTES_MIN on, the handler owns that buffer.
   */
  frame(peer: PeerId, frame: Uint8Array, channel: Channel): void
  /**
   * At least RECEIVING_BYTES_MIN have arrived at once; any frames that they complete follow. On a
   * thin link this is the only sign of life until a large frame is complete.
   */
  receiving?(peer: PeerId): void
  /** Called for each connection of a client. Frames from nodes pass no gate. */
  gate?(peer: PeerId): FrameGate | undefined
  /** A send queue of the link has fallen below DRAINED_BYTES. */
  drained?(peer: PeerId): void
  /** The link has ended. Frames in flight may be lost. */
  down(peer: PeerId, reason: string): void
  dialFailed(address: string, failure: DialFailure, reason?: string): void
  /** A dial of `address` reached `peer`, to which a link already exists. */
  answered?(address: string, peer: PeerId): void
}

/**
 * Delivers frames between peers: at most once, in order per link and channel, and never on a later
 * link. Callers must still tolerate lost, duplicated and reordered frames, which the simulated
 * transport produces.
 */
export interface Transport {
  readonly self: PeerId
  /** Addresses others can dial, with the /p2p suffix; empty for a client. */
  addresses(): readonly string[]
  /** Must be called only once. */
  start(handlers: TransportHandlers): void
  /**
   * Dials a multiaddr, whose /p2p suffix is optional; `up`, `answered` or `dialFailed` follows.
   * Does nothing if the peer is already linked or the address is being dialled. Requires `start`.
   */
  dial(address: string): void
  /**
   * Queues one frame, the concatenation of `parts`, which must not change afterwards. Returns false
   * if there is no link or its queue is full. A node then closes the link, so it never loses a
   * frame on a link that stays open. A client keeps the link, and sends its request again later.
   * The `bulk` channel exists only between nodes. The transport may call `onCopied`, even at once,
   * when it no longer needs `parts`. The callback must not use the transport.
   */
  send(
    peer: PeerId,
    parts: readonly Uint8Array[],
    channel?: Channel,
    onCopied?: () => void
  ): boolean
  /**
   * How full the main channel's send queue is, from 0 to 1; 0 without a link. Senders of less
   * urgent traffic check this first, to leave space for Raft messages.
   */
  fill(peer: PeerId): number
  /** The bytes that `send` has accepted and the connection has not; 0 without a link. */
  queuedBytes(peer: PeerId, channel: Channel): number
  /**
   * Whether a connection, in either direction, has been open for over `ms` without becoming a link,
   * and has made progress within HANDSHAKE_GAP_MS.
   */
  hasHandshakeOlderThan?(ms: number): boolean
  /** How many clients may be linked at once. */
  readonly clientsMax?: number
  /** The IP address of a linked peer. */
  hostOf?(peer: PeerId): string | undefined
  /**
   * Closes the link, and reports `down` with `reason`. Queued frames are flushed for up to half a
   * second. No frame of the link is delivered after this call.
   */
  close(peer: PeerId, reason: string): void
  /** Closes all links and listeners within two seconds. No handler is called afterwards. */
  stop(done: () => void): void
}

/** Less than this in a send queue is just the output of one busy turn. */
export const BACKLOG_BYTES_MIN = 64 * 1024

/**
 * The channel for a small frame to a node that may overtake earlier ones. Appends and forwarded
 * writes can occupy `main` for seconds. Nodes of all versions accept any frame on either channel.
 */
export function quickerChannel(transport: Pick<Transport, 'queuedBytes'>, node: PeerId): Channel {
  const mainBytes = transport.queuedBytes(node, 'main')
  if (mainBytes < BACKLOG_BYTES_MIN) return 'main'
  return transport.queuedBytes(node, 'bulk') < mainBytes ? 'bulk' : 'main'
}

const HOST_PORT = /^(?:\[([0-9A-Fa-f:.]+(?:%[^\]]+)?)\]|([^/:\s]+)):(\d{1,5})$/
const IP4 = /^\d{1,3}(\.\d{1,3}){3}$/

/** Converts `HOST:PORT` or `[IPV6]:PORT` to a multiaddr. Returns other text unchanged. */
export function multiaddrOf(address: string): string {
  const [, ip6, name = '', port] = HOST_PORT.exec(address) ?? []
  if (port === undefined) return address
  if (ip6 !== undefined) return `/ip6/${ip6}/tcp/${port}`
  return `/${IP4.test(name) ? 'ip4' : 'dns'}/${name}/tcp/${port}`
}

export const withoutPeerId = (address: string): string => address.replace(/\/p2p\/[^/]+$/, '')

export interface ClusterKeys {
  /** 32 random bytes. Only peers with a key in common can connect. */
  readonly clusterKey: Uint8Array | undefined
  /** Also accepted while the cluster key is being changed. */
  readonly oldClusterKey?: Uint8Array | undefined
}

/**
 * Parses one key, or the new and the old key separated by a comma or white space. Returns undefined
 * for invalid input.
 */
export function parseClusterKeys(input: unknown): ClusterKeys | undefined {
  if (input === undefined) return { clusterKey: undefined }
  const list = typeof input === 'string' ? input.trim().split(/[\s,]+/) : [input]
  const keys = list.map(parseClusterKey)
  if (keys.length > 2 || keys.includes(undefined)) return undefined
  return { clusterKey: keys[0], oldClusterKey: keys[1] }
}

/** Also true for two keys, or a key with a port. No host name has such a long label. */
export const beginsWithClusterKey = (text: string): boolean => /^\s*[0-9a-f]{64}\b/i.test(text)

/** A key is 32 bytes or 64 hex digits. */
function parseClusterKey(key: unknown): Uint8Array | undefined {
  const pairs = typeof key === 'string' && /^\s*[0-9a-f]{64}\s*$/i.test(key) && key.match(/\w\w/g)
  const bytes = pairs ? pairs.map((pair) => Number.parseInt(pair, 16)) : toUint8Array(key)
  return bytes?.length === 32 ? Uint8Array.from(bytes) : undefined
}
