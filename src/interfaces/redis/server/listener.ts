import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import net, { type AddressInfo, type Socket } from 'node:net'
import { totalmem } from 'node:os'
import tls from 'node:tls'
import { listenerUrl } from '../../../base/platform/listener-url.ts'
import type { Logger } from '../../../base/platform/logger.ts'
import { progressOf } from '../../../base/platform/socket-progress.ts'
import type { Certificates } from '../../../base/transport/tls/certificates.ts'
import type { ProcessStats, ServerDeps } from './client.ts'
import type { ClientSocket } from './connection-output.ts'
import { REDIS_SERVER_METRICS, ServerStats } from './metrics.ts'
import { RedisServer } from './redis-server.ts'
import { readInput } from './socket-input.ts'

/** TCP keepalive detects a client whose machine has disappeared. */
const SOCKET_OPTIONS = {
  allowHalfOpen: true,
  noDelay: true,
  keepAlive: true,
  keepAliveInitialDelay: 60_000
}
const BACKLOG = 4_096
const CLIENTS_MAX = 10_000
/** The other sockets are for handshakes, and for telling further clients why they are refused. */
const CLIENT_SHARE = 7 / 8
/**
 * How long a socket stays open after its last reply. Closing it at once with unread input would
 * reset the connection, and the client could miss that reply.
 */
const LINGER_MS = 1_000
const TLS_REQUIRED = '-ERR this address requires TLS; use rediss://\r\n'

interface ListenerOptions {
  readonly address: { readonly host: string; readonly port: number }
  readonly certificates: Certificates | undefined
  /** This listener's share of the file descriptors. */
  readonly socketsMax: number
  readonly logger: Logger
}

/** Connects TCP or TLS sockets to a RedisServer. */
export class RedisListener {
  readonly stats = new ServerStats()
  readonly metrics = REDIS_SERVER_METRICS
  readonly #options: ListenerOptions
  readonly #listener: net.Server
  readonly #sockets = new Set<Socket>()
  /** Sockets that connected before `serve` was called. */
  readonly #early = new Set<Socket>()
  #port = 0
  #server: RedisServer | undefined
  #closed: Promise<unknown> | undefined

  static async open(options: ListenerOptions): Promise<RedisListener> {
    const opened = new RedisListener(options)
    const listener = opened.#listener.listen({ ...options.address, backlog: BACKLOG })
    await once(listener, 'listening')
    opened.#port = (listener.address() as AddressInfo).port
    listener.on('error', ({ message }) =>
      options.logger.log('warn', 'cannot accept a Redis connection', { reason: message })
    )
    return opened
  }

  private constructor(options: ListenerOptions) {
    const { certificates } = options
    const onSocket = (socket: Socket): void => {
      socket.on('error', () => socket.destroy())
      if (this.#server !== undefined) return attach(socket, this.#server)
      this.#early.add(socket)
      socket.once('close', () => this.#early.delete(socket))
    }
    this.#options = options
    this.#listener =
      certificates?.attach(
        tls.createServer({ ...SOCKET_OPTIONS, ...certificates.serverOptions }, onSocket),
        TLS_REQUIRED
      ) ?? net.createServer({ ...SOCKET_OPTIONS, pauseOnConnect: true }, onSocket)
    this.#listener.maxConnections = options.socketsMax
    this.#listener.on('drop', () => this.stats.disconnects.connection_limit++)
    this.#listener.on('connection', (socket: Socket) => {
      this.stats.openConnections = this.#sockets.add(socket).size
      socket.once('close', () => {
        this.#sockets.delete(socket)
        this.stats.openConnections = this.#sockets.size
      })
    })
  }

  get url(): URL {
    const { address, certificates } = this.#options
    return listenerUrl(certificates === undefined ? 'redis' : 'rediss', address.host, this.#port)
  }

  serve(deps: Omit<ServerDeps, 'port' | 'runId' | 'clientsMax' | 'processStats'>): void {
    if (this.#closed !== undefined) return
    const clientsMax = Math.min(CLIENTS_MAX, Math.floor(this.#options.socketsMax * CLIENT_SHARE))
    this.stats.clientsMax = clientsMax
    this.#server = new RedisServer(
      {
        ...deps,
        clientsMax,
        processStats,
        port: this.#port,
        runId: randomBytes(20).toString('hex')
      },
      this.stats
    )
    for (const socket of this.#early) attach(socket, this.#server)
    this.#early.clear()
  }

  /** Gives the commands in flight `graceMs` to finish. */
  async stop(graceMs: number): Promise<void> {
    this.#closed ??= new Promise((resolve) => this.#listener.close(resolve))
    this.#server?.drain()
    const timer = setTimeout(() => {
      for (const socket of this.#sockets) socket.destroy()
    }, graceMs)
    await this.#closed
    clearTimeout(timer)
  }
}

function processStats(): ProcessStats {
  const { maxRSS, userCPUTime, systemCPUTime } = process.resourceUsage()
  const residentBytes = process.memoryUsage.rss()
  return {
    id: process.pid,
    residentBytes,
    residentBytesPeak: Math.max(residentBytes, maxRSS * 1_024),
    systemBytes: totalmem(),
    userCpuSeconds: userCPUTime / 1e6,
    systemCpuSeconds: systemCPUTime / 1e6
  }
}

function attach(accepted: Socket, server: RedisServer): void {
  const socket: Socket = readInput(accepted, (chunk) => connection?.onData(chunk))
  const connection = server.accept(adapt(socket))
  if (connection === undefined) return
  socket.on('drain', () => connection.onDrain())
  socket.on('end', () => connection.onInputEnd())
  socket.on('close', () => connection.onClose())
  if (socket.readableEnded) connection.onInputEnd()
}

function adapt(socket: Socket): ClientSocket {
  return {
    remoteHost: socket.remoteAddress ?? '',
    remotePort: socket.remotePort ?? 0,
    unsentBytes: () => socket.writableLength,
    progress: () => progressOf(socket),
    write: (bytes) => void socket.write(bytes, 'latin1'),
    setReading: (isReading) => void (isReading ? socket.resume() : socket.pause()),
    end: () =>
      void socket.end(() => setTimeout(() => socket.destroy(), LINGER_MS).unref()).resume(),
    destroy: () => void socket.destroy()
  }
}
