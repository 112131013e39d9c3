import type { Sandbox } from '../../cluster/sandbox.ts'
import type { Sale } from '../load/busy-keys.ts'
import type { Pair } from '../load/pairs.ts'

/** What a system guarantees as it is configured here, in the words of the table. */
export interface Guarantees {
  readonly syncsOnMajority: string
  readonly reads: string
}

/** Another store that KeyMesh is measured against. */
export interface Peer extends Guarantees {
  readonly title: string
  /** The npm package that sends the load. */
  readonly library: string
  readonly howToInstall: string
  /** Whether the server compiles at run time, and so needs a long warm-up. */
  readonly hasJit: boolean
  /** Undefined if the server is not installed. */
  version(): string | undefined
  /** Starts an empty cluster on loopback, and resolves when it serves. */
  start(sandbox: Sandbox, nodes: number): Promise<PeerCluster>
  connect(ports: readonly number[]): Promise<PeerClient>
}

export interface PeerCluster {
  /** The client port of each node. */
  readonly ports: readonly number[]
  readonly pids: readonly number[]
}

export interface PeerClient {
  /** Never resolves to undefined. */
  put(key: string, value: Buffer): Promise<unknown>
  get(key: string): Promise<Uint8Array | undefined>
  readonly transactions?: {
    putBoth(keys: Pair, value: Buffer): Promise<unknown>
    /** Retries until it has swapped the two values. Resolves to undefined if one is missing. */
    swap(keys: Pair): Promise<unknown>
    /** Retries until it has committed. */
    sell(sale: Sale, value: Buffer): Promise<unknown>
    /** `swap` and `sell` add their attempts. */
    readonly attempts: Attempts
  }
}

export interface Attempts {
  started: number
  aborted: number
}

export const HOST = '127.0.0.1'

/** Spreads calls evenly over the connections to all nodes. */
export function roundRobin<T>(connections: readonly T[]): () => T {
  let calls = 0
  return () => connections[calls++ % connections.length] as T
}
