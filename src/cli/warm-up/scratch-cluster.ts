import { randomBytes } from 'node:crypto'
import { assert } from '../../base/platform/assert.ts'
import { silentLogger } from '../../base/platform/logger.ts'
import { eventLoopBusyMs } from '../../base/platform/process-usage.ts'
import { machineBoot, realClock, realTimers, systemRandom } from '../../base/platform/system.ts'
import { openLibp2p } from '../../base/transport/mesh/libp2p.ts'
import { NODE_LIMITS } from '../../core/runtime/limits.ts'
import { NodeServer } from '../../core/server/node.ts'
import { DiskCounts, meteredDisk } from '../../core/storage/disk/disk-metrics.ts'
import { createBackend } from '../../interfaces/backend/node-backend.ts'
import { startHttpServer } from '../../interfaces/http/server.ts'
import { addFeatures } from '../../node/features.ts'
import { stopTransport } from '../../node/lifecycle.ts'
import { memoryDisk, memoryStore } from './memory-storage.ts'

/**
 * Each of the two nodes acts as leader, follower and HTTP server. If only one node had a role, V8
 * would specialize that code for the node's callbacks, and deoptimize at the first real request.
 */
const NODES = 2
const PARTITIONS = 16
const HOST = '127.0.0.1'
const SECRET_BYTES = 32
/**
 * Short intervals and small buffers make elections, batches, flushes and truncations happen early.
 */
const LIMITS = {
  ...NODE_LIMITS,
  tickMs: 25,
  busyEntriesPerTick: 10,
  flushMs: 200,
  logEntriesKept: 100,
  tailBytesMax: 4_096,
  diskReserveBytes: 1_024
}
/** This is below the election timeout of a node that has already resumed its short ticks. */
const PAUSED_TICK_MS = 200

/**
 * A cluster inside this process, with its data in memory. It shares only code with the real node.
 * It listens on free loopback ports, with a cluster key and a token that no other process knows.
 */
export class ScratchCluster {
  readonly token = randomBytes(SECRET_BYTES).toString('hex')
  readonly #clusterKey = randomBytes(SECRET_BYTES)
  readonly #limits = { ...LIMITS }
  readonly #servers: NodeServer[] = []
  readonly #seeds: string[] = []
  readonly #closers: (() => Promise<unknown>)[] = []
  readonly #failed = Promise.withResolvers<void>()
  /** Set if a node has stopped by itself. */
  fault: Error | undefined

  /** Resolves to the HTTP URL of each node. `close` must be called even if this rejects. */
  async open(): Promise<URL[]> {
    const urls: URL[] = []
    while (urls.length < NODES) urls.push(await this.#serveHttp(await this.#addNode()))
    return urls
  }

  async #serveHttp(server: NodeServer): Promise<URL> {
    const address = { host: HOST, port: 0, exclusive: true }
    const http = await startHttpServer({ address, token: this.token, logger: silentLogger })
    this.#closers.push(() => http.stop(0))
    http.serve(createBackend(server))
    return http.url
  }

  get isReady(): boolean {
    return this.#servers.every(({ notReadyReasons }) => notReadyReasons.length === 0)
  }

  /** A paused cluster ticks rarely, so that its heartbeats take little time from the real node. */
  setPaused(isPaused: boolean): void {
    this.#limits.tickMs = isPaused ? PAUSED_TICK_MS : LIMITS.tickMs
  }

  async close(): Promise<void> {
    for (const close of this.#closers.splice(0).reverse()) await close()
  }

  async #addNode(): Promise<NodeServer> {
    const transport = await openLibp2p({
      privateKey: undefined,
      listen: [`/ip4/${HOST}/tcp/0`],
      announce: [],
      clusterKey: this.#clusterKey,
      role: 'node'
    })
    this.#closers.push(() => stopTransport(transport))
    const bootstrap = this.#servers.length === 0
    const expect = bootstrap ? NODES : 1
    const fatal = (fault: Error): void => {
      this.fault = fault
      this.#failed.resolve()
    }
    const server = new NodeServer({
      clock: realClock,
      timers: realTimers,
      logger: silentLogger,
      transport,
      store: memoryStore(),
      valueDisk: memoryDisk(),
      disk: meteredDisk(memoryDisk(), realClock, new DiskCounts()),
      boot: machineBoot(),
      busyMs: eventLoopBusyMs,
      random: systemRandom(),
      limits: this.#limits,
      seeds: [...this.#seeds],
      formation: { bootstrap, expect, partitions: PARTITIONS, replicas: NODES, listenMs: 0 },
      http: '',
      zone: '',
      slowMs: 0,
      onRemoved: fatal,
      fatal
    })
    addFeatures(server, () => assert(false, 'the scratch cluster received a Redis command'))
    server.start()
    const stop = (): Promise<void> => new Promise((resolve) => server.stop(resolve))
    this.#closers.push(() => Promise.race([stop(), this.#failed.promise]))
    this.#servers.push(server)
    this.#seeds.push(...transport.addresses())
    return server
  }
}
