import { ByteReader, ByteWriter, Malformed, utf8 } from './bytes.ts'

/*
 * A client's WebSocket carries only binary messages. The first one in each direction is the login,
 * and each later one is a frame, as on a libp2p link.
 *
 *   client: version u8 · token text, empty for none · hello, to the end
 *   node:   verdict u8, an index into VERDICTS · to the end: the hello if accepted, or else
 *           an optional reason in UTF-8
 *
 * The client sends nothing else until it has the verdict.
 */

/** Relative to the node's HTTP address. */
export const SOCKET_PATH = '/v1/socket'
export const SOCKET_TOKEN_BYTES_MAX = 4_096
/** The most that a node reads from a client that has not logged in. */
export const SOCKET_LOGIN_BYTES_MAX = 2 * SOCKET_TOKEN_BYTES_MAX
const LOGIN_VERSION = 1
const VERDICTS = ['accepted', 'wrong-token', 'no-token'] as const

export type Verdict = (typeof VERDICTS)[number]

export interface SocketLogin {
  readonly token: string
  readonly hello: Uint8Array
}

export function encodeSocketLogin({ token, hello }: SocketLogin): Uint8Array {
  return new ByteWriter().u8(LOGIN_VERSION).text(token).raw(hello).finish()
}

/** Throws Malformed. */
export function decodeSocketLogin(bytes: Uint8Array): SocketLogin {
  const reader = new ByteReader(bytes)
  if (reader.u8() !== LOGIN_VERSION) throw new Malformed('unknown login version')
  const token = reader.text(SOCKET_TOKEN_BYTES_MAX)
  return { token, hello: bytes.subarray(bytes.length - reader.remaining) }
}

export const encodeVerdict = (verdict: Verdict, reason = ''): Uint8Array =>
  Uint8Array.of(VERDICTS.indexOf(verdict), ...utf8(reason))

/** The verdict is undefined if the message is not from a node. A refusal's reason is `hello`. */
export function decodeVerdict(bytes: Uint8Array): {
  readonly verdict: Verdict | undefined
  readonly hello: Uint8Array
} {
  return { verdict: VERDICTS[bytes[0] ?? -1], hello: bytes.subarray(1) }
}
