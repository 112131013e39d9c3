import type { KeyMesh, Runtime } from '../client/api/api.ts'

/**
 * A kind of random fault. Faults overlap, and outlast the default timeout and lock TTL.
 * - `kill`: a node loses power, and restarts.
 * - `cut`: the network isolates a node, a client, or both together.
 * - `clock`: the wall clock of a node or client jumps by up to an hour.
 * - `pause`: a node or client stops running, as in a long garbage collection.
 * - `crash`: a process of `cluster.spawn` dies, and starts again.
 */
export type Fault = 'kill' | 'cut' | 'clock' | 'pause' | 'crash'

/** Options of `simulate`. All times are virtual milliseconds. */
export interface SimulateOptions {
  /** Determines the whole run. Default: the variable `KEYMESH_TEST_SEED`, or a random seed. */
  seed?: number | string | undefined
  /** Default: 3. */
  nodes?: number | undefined
  /** Default: 3, or `nodes` if that is less. */
  replicas?: number | undefined
  /** A power of two. Default: 8. */
  partitions?: number | undefined
  /** The number of Raft logs. With more than one, transactions use two-phase commit. Default: 1. */
  logs?: number | undefined
  /** How long changes are kept, in ms, as with `keymesh cluster set history`. Default: 0 (off). */
  history?: number | undefined
  /** The number of connected clients that the program receives. Default: 2. */
  clients?: number | undefined
  /** The faults to inject at random until `cluster.heal` is called. Default: none. */
  faults?: readonly Fault[] | 'all' | undefined
  /** The longest period of random faults, after which the cluster recovers. Default: 20,000. */
  faultDuration?: number | undefined
  /** With `false`, random faults come one at a time. Default: true. */
  faultOverlap?: boolean | undefined
  /** The default timeout of the clients' calls. Default: 5,000. */
  timeout?: number | undefined
  /** The run fails if the program has not finished by this time. Default: 3,600,000. */
  timeLimit?: number | undefined
}

/** A node of a simulated cluster. */
export interface TestNode {
  /** The name that the list of faults uses, such as `node2`. */
  readonly name: string
  readonly isRunning: boolean
  /** Cuts the power, which may lose unsynced data. The node stays down until it is restarted. */
  kill(): void
  /** Starts the node from its disk. A running node is killed first. */
  restart(): void
  /** Stops the node for `ms` milliseconds, while its clocks keep running. */
  pause(ms: number): void
  /** Moves the wall clock forward, or back if `ms` is negative. */
  shiftClock(ms: number): void
}

/** Controls a simulated cluster and its clients. */
export interface TestCluster {
  readonly nodes: readonly [TestNode, ...TestNode[]]
  /** Connects another client, which acts as a separate process. */
  connect(): Promise<KeyMesh>
  /**
   * Runs `main` in a new process with its own client. If the process is killed, `main` starts again
   * with another client, as under a supervisor. The process exits when `main` settles.
   */
  spawn<T>(main: (kv: KeyMesh) => T | Promise<T>): Promise<T>
  /** Isolates `side` from all other nodes and clients. Returns a function that reconnects it. */
  cut(side: readonly (TestNode | KeyMesh)[]): () => void
  /** Kills a client's process. Its locks expire, and its calls and timers never settle. */
  killClient(client: KeyMesh): void
  /** Holds back a client's replies and timers for `ms` milliseconds. */
  pauseClient(client: KeyMesh, ms: number): void
  /** Ends all faults, restarts killed nodes, and resolves when every partition has a leader. */
  heal(): Promise<void>
}

/** The argument of a simulated program. Faults do not affect this object's clock and timers. */
export interface Simulation extends Runtime {
  readonly seed: string
  /** Connected clients. Each acts as a separate process. */
  readonly clients: readonly [KeyMesh, KeyMesh, ...KeyMesh[]]
  readonly cluster: TestCluster
  /**
   * Stops virtual time while `run` does real work, such as reading a file. `run` must not use a
   * client.
   */
  external<T>(run: () => Promise<T>): Promise<T>
}

/** Describes a run. The same seed, options and code always give the same report. */
export interface SimulationReport {
  /** Pass it to `simulate` to replay the run. */
  readonly seed: string
  /** A hash of all events. */
  readonly trace: string
  /** Virtual milliseconds since the program started. */
  readonly elapsed: number
  /** The faults in order, such as `1250 ms: node2 is killed`. */
  readonly faults: readonly string[]
}

/** The result of a successful run. */
export interface SimulationResult<R> extends SimulationReport {
  /** What the program returned. */
  readonly value: R
}
