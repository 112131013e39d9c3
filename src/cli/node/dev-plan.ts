import { once } from 'node:events'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { type AddressInfo, createServer, type Server } from 'node:net'
import { join } from 'node:path'
import { NODE_DEFAULTS } from '../../core/runtime/limits.ts'
import { isOwnFile } from '../../node/data-directory.ts'
import { checkOptions, type HttpAddress, InvalidOptions, isLoopback } from '../../node/options.ts'
import type { DevNode } from './dev-process.ts'

const DEV_NODES_MAX = 9
const HOST = '127.0.0.1'
const P2P_PORT = 7101
const PORT_MAX = 65_535
/** Not 6379, because a real Redis may be running on the same machine. */
const REDIS_PORT = 6101

interface DevRequest {
  readonly data: string
  /** Defaults to the number of nodes that already have data. */
  readonly nodes: number | undefined
  /** Defaults to port 8101, or to a free port if that is in use. */
  readonly http: string | undefined
  /** Defaults to REDIS_PORT, or to a free port if that is in use or `http` is set. */
  readonly redis?: string | undefined
  /** The first node's libp2p address. Defaults to P2P_PORT, or to a free port if that is in use. */
  readonly listen: string | undefined
  /** Defaults to the pages of this machine. */
  readonly allowOrigins?: readonly string[] | undefined
}

/** Chooses the directory and ports of each node. Throws InvalidOptions. */
export async function planDev(request: DevRequest): Promise<readonly DevNode[]> {
  const { data, http, allowOrigins = ['loopback'] } = request
  checkDirectory(data)
  const endpoint = checkLoopback('http', http ?? NODE_DEFAULTS.http)
  const firstListen = checkListen(request.listen)
  const count = checkCount(data, request.nodes)
  const ports = new FreePorts([
    http === undefined ? undefined : endpoint?.port,
    checkLoopback('redis', request.redis ?? 0)?.port,
    Number(firstListen?.split('/')[4])
  ])
  const httpOf = async (number: number): Promise<string> => {
    if (endpoint === undefined) return 'off'
    // An explicitly requested port is never replaced by a free one.
    if (number === 1 && http !== undefined) return http
    return `${endpoint.host}:${await ports.reserve(endpoint, number)}`
  }
  const redis = checkLoopback('redis', request.redis ?? (http === undefined ? REDIS_PORT : 0))
  const redisOf = async (number: number): Promise<string> => {
    if (redis === undefined) return 'off'
    const isRequested = number === 1 && request.redis !== undefined && redis.port !== 0
    return `${redis.host}:${isRequested ? redis.port : await ports.reserve(redis, number)}`
  }
  const listenOf = async (number: number): Promise<string> => {
    const [, family = 'ip4', host = HOST, , text = P2P_PORT] = firstListen?.split('/') ?? []
    const port = Number(text)
    if (number === 1 && firstListen !== undefined && port !== 0) return firstListen
    return `/${family}/${host}/tcp/${await ports.reserve({ host, port }, number)}`
  }
  try {
    const nodes: DevNode[] = []
    for (let number = 1; number <= count; number++) {
      const directory = number === 1 ? data : join(data, `node-${number}`)
      const listen = await listenOf(number)
      nodes.push({
        number,
        data: directory,
        listen,
        http: await httpOf(number),
        redis: await redisOf(number),
        allowOrigins
      })
    }
    return nodes
  } finally {
    ports.release()
  }
}

/**
 * Rejects a directory with unrelated files, so that the node's private key is not written into a
 * source tree by mistake.
 */
function checkDirectory(data: string): void {
  if (!existsSync(data) || existsSync(join(data, 'format'))) return
  let other: string | undefined
  try {
    other = readdirSync(data).find((name) => !isOwnFile(name))
  } catch (cause) {
    throw new InvalidOptions(`data: cannot read ${data}: ${(cause as Error).message}`, { cause })
  }
  if (other === undefined) return
  throw new InvalidOptions(
    `data: ${data} contains other files (${other}); use a new or empty directory`
  )
}

function checkLoopback(name: 'http' | 'redis', address: string | number): HttpAddress | undefined {
  const endpoint = checkOptions({ data: '.', [name]: address, insecure: true })[name]
  if (endpoint === undefined) return undefined
  const { host, port } = endpoint
  requireLoopback(name, host)
  return { host: host.includes(':') ? `[${host}]` : host, port }
}

function checkListen(listen: string | undefined): string | undefined {
  if (listen === undefined) return undefined
  const [address = ''] = checkOptions({ data: '.', listen, insecure: true }).listen
  requireLoopback('listen', address.split('/')[2] ?? '')
  return address
}

function requireLoopback(name: string, host: string): void {
  if (isLoopback(host)) return
  throw new InvalidOptions(
    `${name}: keymesh dev listens only on loopback, not on ${host}; use keymesh start instead`
  )
}

function checkCount(data: string, requested: number | undefined): number {
  if (requested !== undefined && (requested < 1 || requested > DEV_NODES_MAX)) {
    throw new InvalidOptions(`nodes: must be from 1 to ${DEV_NODES_MAX}, not ${requested}`)
  }
  const existing = countNodes(data)
  if (requested === undefined || requested >= existing) return requested ?? existing
  throw new InvalidOptions(
    `nodes: ${data} holds a cluster of ${existing} nodes, which cannot run with ` +
      `${requested}; omit --nodes, or use another --data directory`
  )
}

/** Returns the highest number of a cluster member under `data`, or 1. */
function countNodes(data: string): number {
  const map = readLogFile(data, 'cluster-map') || readLogFile(data, 'founding-map')
  if (map === '' && !isMember(data, map)) return 1
  let count = 1
  for (let number = 2; number <= DEV_NODES_MAX; number++) {
    if (isMember(join(data, `node-${number}`), map)) count = number
  }
  return count
}

/**
 * Whether the node belongs to the cluster. After an interrupted first start, it may not, or only
 * the first node's `map` may know of it.
 */
function isMember(directory: string, map: string): boolean {
  const identity = readLogFile(directory, 'identity.json')
  if (!identity.includes('"clusterId": ""')) return identity !== ''
  const [, nodeId] = /"nodeId": "(.+)"/.exec(identity) ?? []
  return nodeId !== undefined && map.includes(nodeId)
}

/** Returns '' if the file is missing. It is not parsed, because the node itself reports damage. */
function readLogFile(directory: string, name: string): string {
  const file = join(directory, 'log', name)
  return existsSync(file) ? readFileSync(file, 'latin1') : ''
}

/** Reserves ports by listening on them until `release`, so that no port is chosen twice. */
class FreePorts {
  readonly #servers: Server[] = []
  readonly #requested: readonly (number | undefined)[]

  /** `requested` holds the ports that the user chose for the first node. `reserve` avoids them. */
  constructor(requested: readonly (number | undefined)[]) {
    this.#requested = requested
  }

  /** Reserves the port of node `number`, counted from that of node 1, or else any free port. */
  async reserve({ host, port: first }: HttpAddress, number: number): Promise<number> {
    const port = first && first + number - 1
    const name = host.replace(/^\[(.*)\]$/, '$1')
    const preferred = port > PORT_MAX || this.#requested.includes(port) ? 0 : port
    return (await this.#listen(name, preferred)) ?? (await this.#listen(name, 0)) ?? 0
  }

  release(): void {
    for (const server of this.#servers) server.close()
  }

  async #listen(host: string, port: number): Promise<number | undefined> {
    const server = createServer().listen({ host, port, exclusive: true })
    // On an error, `reserve` falls back to any free port. If the error persists, the node reports
    // it at startup.
    const [{ status }] = await Promise.allSettled([once(server, 'listening')])
    if (status === 'rejected') return undefined
    this.#servers.push(server)
    return (server.address() as AddressInfo).port
  }
}
