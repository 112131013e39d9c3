/** Identifies the clients in `Network.block`. Nodes are numbered from 0. */
export const CALLERS = -1

export interface Endpoint {
  /** `listen` and `announce` are multiaddrs. */
  readonly listen: string
  readonly announce: string
  /** HOST:PORT of the HTTP API. */
  readonly http: string
  /** HOST:PORT of the Redis protocol, which is off without it. */
  readonly redis?: string
  /** The command prefix that runs a node at this endpoint. */
  readonly launcher: readonly string[]
}

/** A network of nodes and clients into which faults can be injected. */
export interface Network {
  readonly kind: 'namespaces' | 'proxies'
  /** Whether `block` can separate all clients from a node. */
  readonly canBlockCallers: boolean
  endpoint(node: number): Endpoint
  /** Blocks traffic in one direction. */
  block(from: number, to: number): void
  /** Unblocks all traffic. */
  heal(): void
  /** Resets all connections between nodes. Returns false if the network does not support that. */
  reset(): boolean
  close(): void
}

/** What a cluster needs of its network if no network faults are injected. */
export type Endpoints = Pick<Network, 'endpoint' | 'heal' | 'close'>
