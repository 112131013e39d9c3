import { once } from 'node:events'
import { existsSync, readdirSync, readFileSync, readlinkSync } from 'node:fs'
import { connect, createServer, type Server, type Socket } from 'node:net'
import { join } from 'node:path'
import { CALLERS, type Endpoint, type Network } from './network.ts'
import { freePorts } from './ports.ts'
import type { Ports } from './process-cluster.ts'

/** The two sockets of a proxied connection that `from` opened to `to`. */
interface Pair {
  readonly from: number
  readonly to: number
  readonly inbound: Socket
  /** Undefined until both directions are unblocked. */
  outbound: Socket | undefined
}

/**
 * Puts a loopback TCP proxy in front of each node, which needs no privileges. Blocked traffic is
 * delayed, not dropped. HTTP clients bypass the proxies. Requires Linux, because the connecting
 * node is identified through /proc.
 */
export class Proxies implements Network {
  readonly kind = 'proxies'
  readonly canBlockCallers = false
  readonly #ports: readonly number[]
  readonly #pids: () => readonly number[]
  readonly #servers: Server[] = []
  readonly #pairs = new Set<Pair>()
  readonly #blocked = new Set<string>()

  /** Undefined if proxies work on this system. */
  static get skipReason(): string | undefined {
    return existsSync('/proc/net/tcp') ? undefined : 'proxies require the /proc of Linux'
  }

  private constructor(ports: readonly number[], pids: () => readonly number[]) {
    this.#ports = ports
    this.#pids = pids
  }

  /** `pids` returns the current process id of each node. */
  static async open(nodes: number, pids: () => readonly number[]): Promise<Proxies> {
    const proxies = new Proxies(await freePorts(3 * nodes), pids)
    for (let node = 0; node < nodes; node++) {
      const server = createServer((socket) => proxies.#accept(socket, node))
      proxies.#servers.push(server.listen(proxies.#port(node, 1), '127.0.0.1'))
      await once(server, 'listening')
    }
    return proxies
  }

  endpoint(node: number): Endpoint {
    const multiaddr = (which: number): string => `/ip4/127.0.0.1/tcp/${this.#port(node, which)}`
    const http = `127.0.0.1:${this.#port(node, 2)}`
    return { listen: multiaddr(0), announce: multiaddr(1), http, launcher: [] }
  }

  /** For `ClusterOptions.portsOf`. */
  readonly portsOf = (node: number): Ports => ({
    p2p: this.#port(node, 0),
    announced: this.#port(node, 1),
    http: this.#port(node, 2)
  })

  block(from: number, to: number): void {
    this.#blocked.add(`${from} ${to}`)
    for (const pair of this.#pairs) this.#applyBlocks(pair)
  }

  heal(): void {
    this.#blocked.clear()
    for (const pair of this.#pairs) this.#applyBlocks(pair)
  }

  reset(): boolean {
    for (const { from, inbound, outbound } of this.#pairs) {
      if (from === CALLERS) continue
      inbound.resetAndDestroy()
      outbound?.resetAndDestroy()
    }
    return true
  }

  close(): void {
    for (const server of this.#servers) server.close()
    for (const { inbound, outbound } of this.#pairs) {
      inbound.destroy()
      outbound?.destroy()
    }
  }

  #port(node: number, which: 0 | 1 | 2 | number): number {
    return this.#ports[3 * node + which] ?? 0
  }

  #accept(inbound: Socket, to: number): void {
    const from = this.#dialler(inbound)
    const pair: Pair = { from, to, inbound, outbound: undefined }
    this.#pairs.add(pair)
    this.#closeTogether(pair, inbound)
    inbound.pause()
    this.#applyBlocks(pair)
  }

  /** Closes both sockets when one closes. */
  #closeTogether(pair: Pair, socket: Socket): void {
    socket.setNoDelay(true)
    // The 'close' event follows every error.
    socket.on('error', () => undefined)
    socket.on('close', () => {
      this.#pairs.delete(pair)
      pair.inbound.destroy()
      pair.outbound?.destroy()
    })
  }

  #applyBlocks(pair: Pair): void {
    const { from, to, inbound } = pair
    const isForwardBlocked = this.#blocked.has(`${from} ${to}`)
    const isReverseBlocked = this.#blocked.has(`${to} ${from}`)
    if (pair.outbound === undefined) {
      if (isForwardBlocked || isReverseBlocked || inbound.destroyed) return
      const outbound = connect(this.#port(to, 0), '127.0.0.1')
      pair.outbound = outbound
      this.#closeTogether(pair, outbound)
      inbound.pipe(outbound)
      outbound.pipe(inbound)
      return
    }
    // Unpipe first: a piped stream resumes by itself when its destination drains.
    if (isForwardBlocked) inbound.unpipe(pair.outbound).pause()
    else if (inbound.isPaused()) inbound.pipe(pair.outbound)
    if (isReverseBlocked) pair.outbound.unpipe(inbound).pause()
    else if (pair.outbound.isPaused()) pair.outbound.pipe(inbound)
  }

  /** Returns the node that owns the other end of `socket`, or CALLERS. */
  #dialler(socket: Socket): number {
    const inode = inodeOf(socket.remotePort ?? 0, socket.localPort ?? 0)
    if (inode === undefined) return CALLERS
    return this.#pids().findIndex((pid) => holds(pid, `socket:[${inode}]`))
  }
}

/** Returns the inode of the socket that is connected from port `local` to port `remote`. */
function inodeOf(local: number, remote: number): string | undefined {
  const port = (number: number): string => number.toString(16).toUpperCase().padStart(4, '0')
  for (const line of readFileSync('/proc/net/tcp', 'latin1').split('\n')) {
    const fields = line.trim().split(/\s+/)
    if (fields[1]?.endsWith(`:${port(local)}`) && fields[2]?.endsWith(`:${port(remote)}`)) {
      return fields[9]
    }
  }
  return undefined
}

function holds(pid: number, target: string): boolean {
  const directory = `/proc/${pid}/fd`
  try {
    return readdirSync(directory).some((fd) => {
      try {
        return readlinkSync(join(directory, fd)) === target
      } catch {
        // The descriptor was closed after it was listed.
        return false
      }
    })
  } catch {
    // The process has exited.
    return false
  }
}
