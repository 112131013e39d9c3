import { anyCount, figure, list, text, type ValueOf, varint } from '../encoding/layout.ts'
import { struct } from '../encoding/struct.ts'

/** The callers at one IP address that have used a node without a token. */
export type TokenlessClient = ValueOf<typeof TOKENLESS_CLIENT>
const TOKENLESS_CLIENT = struct({
  address: text(),
  /** `client` for a libp2p client with the cluster key; otherwise `http` or `redis`. */
  via: text(),
  /** The open libp2p connections. */
  connections: figure,
  /** The time since the last request or connection. */
  idleMs: figure
})

/** The response to a `clients` request. */
export type ClientReport = ValueOf<typeof CLIENT_REPORT>
export const CLIENT_REPORT = struct({
  /** The epoch of the cluster map from which the node takes its users and roles. */
  epoch: varint,
  clients: list(anyCount, TOKENLESS_CLIENT)
})
