import { utf8 } from '../bytes.ts'
import { rest, text } from '../encoding/layout.ts'
import { struct, versionByte } from '../encoding/struct.ts'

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
const VERDICTS = ['accepted', 'wrong-token', 'no-token'] as const

export type Verdict = (typeof VERDICTS)[number]

export const SOCKET_LOGIN = struct(
  versionByte(1, () => 'unknown login version'),
  { token: text(SOCKET_TOKEN_BYTES_MAX), hello: rest }
)

export const encodeVerdict = (verdict: Verdict, reason = ''): Uint8Array =>
  Uint8Array.of(VERDICTS.indexOf(verdict), ...utf8(reason))

/** The verdict is undefined if the message is not from a node. A refusal's reason is `hello`. */
export function decodeVerdict(bytes: Uint8Array): {
  readonly verdict: Verdict | undefined
  readonly hello: Uint8Array
} {
  return { verdict: VERDICTS[bytes[0] ?? -1], hello: bytes.subarray(1) }
}
