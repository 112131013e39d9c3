import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { createServer, type Server } from 'node:net'
import { join } from 'node:path'
import { NODE_DEFAULTS } from '../../server/limits.ts'
import { checkOptions, type HttpAddress, InvalidOptions, isLoopback } from '../../server/options.ts'
import type { DevNode } from './dev-process.ts'

export const DEV_NODES_MAX = 9
const HOST = '127.0.0.1'
const P2P_PORT = 7101
const HTTP_PORT = 8101
/** What a node, a recovery and `keymesh dev` make in a data directory. */
const OWN_FILES =
  /^(\.gitignore|format|node\.key~?|log|state|recovered|(before-)?recovery-.+|node-\d+(\.log)?)$/

export interface DevRequest {
  readonly data: string
  /** Undefined: as many as there are. */
  readonly nodes: number | undefined
  /** Undefined: the default port, or a free one if it is taken. */
  readonly http: string | undefined
  /** Likewise, where clients of the library find the first node: `HOST:PORT` or a multiaddr. */
  readonly listen: string | undefined
}

/** The nodes to start, the first of them in this process. Throws InvalidOptions. */
export async function planDev(request: DevRequest): Promise<readonly DevNode[]> {
  const { data, http } = request
  checkDirectory(data)
  const endpoint = checkHttp(http)
  const firstListen = checkListen(request.listen)
  const count = checkCount(data, request.nodes)
  const ports = new FreePorts()
  const httpOf = async (number: number): Promise<string> => {
    if (endpoint === undefined) return 'off'
    // Another port than the one that was asked for would be a surprise.
    if (number === 1 && http !== undefined) return http
    const { host, port } = endpoint
    return `${host}:${await ports.reserve(host, (port || HTTP_PORT) + number - 1)}`
  }
  try {
    const nodes: DevNode[] = []
    for (let number = 1; number <= count; number++) {
      const directory = number === 1 ? data : join(data, `node-${number}`)
      const listen =
        (number === 1 ? firstListen : undefined) ??
        `/ip4/${HOST}/tcp/${await ports.reserve(HOST, P2P_PORT + number - 1)}`
      nodes.push({ number, data: directory, listen, http: await httpOf(number) })
    }
    return nodes
  } finally {
    ports.release()
  }
}

/** A private key and a log do not belong among the files of a project. */
function checkDirectory(data: string): void {
  if (!existsSync(data) || existsSync(join(data, 'format'))) return
  const other = readdirSync(data).find((name) => !OWN_FILES.test(name))
  if (other === undefined) return
  throw new InvalidOptions(
    `data: ${data} has other files in it (${other}): give a new directory, or an empty one`
  )
}

function checkHttp(http: string = NODE_DEFAULTS.http): HttpAddress | undefined {
  const endpoint = checkOptions({ data: '.', http, insecure: true }).http
  if (endpoint === undefined) return undefined
  const { host, port } = endpoint
  if (isLoopback(host)) return { host: host.includes(':') ? `[${host}]` : host, port }
  throw new InvalidOptions(
    `http: keymesh dev serves this machine only, not ${host}: keymesh start serves others`
  )
}

function checkListen(listen: string | undefined): string | undefined {
  if (listen === undefined) return undefined
  const [address = ''] = checkOptions({ data: '.', listen, insecure: true }).listen
  const [, , host = ''] = address.split('/')
  if (isLoopback(host)) return address
  throw new InvalidOptions(
    `listen: keymesh dev serves this machine only, not ${host}: keymesh start serves others`
  )
}

function checkCount(data: string, requested: number | undefined): number {
  if (requested !== undefined && (requested < 1 || requested > DEV_NODES_MAX)) {
    throw new InvalidOptions(`nodes: must be from 1 to ${DEV_NODES_MAX}, not ${requested}`)
  }
  const existing = countNodes(data)
  if (requested === undefined || requested >= existing) return requested ?? existing
  throw new InvalidOptions(
    `nodes: ${data} holds a cluster of ${existing} nodes, which ${requested} cannot serve: ` +
      'leave --nodes out, or give another --data'
  )
}

/** How many nodes of the cluster in `data` have their data there; at least 1. */
function countNodes(data: string): number {
  if (!isMember(data)) return 1
  let count = 1
  for (let number = 2; number <= DEV_NODES_MAX; number++) {
    if (isMember(join(data, `node-${number}`))) count = number
  }
  return count
}

/** A start that was interrupted leaves nodes that belong to no cluster yet. */
function isMember(directory: string): boolean {
  const file = join(directory, 'log', 'identity.json')
  return existsSync(file) && !readFileSync(file, 'utf8').includes('"clusterId": ""')
}

/** Ports of this machine, each given once, which are free when `release` returns. */
class FreePorts {
  readonly #servers: Server[] = []

  /** `port`, or any other if it is taken. */
  async reserve(host: string, port: number): Promise<number> {
    const name = host.replace(/^\[(.*)\]$/, '$1')
    return (await this.#listen(name, port)) ?? (await this.#listen(name, 0)) ?? 0
  }

  release(): void {
    for (const server of this.#servers) server.close()
  }

  #listen(host: string, port: number): Promise<number | undefined> {
    const server = createServer()
    return new Promise((resolve) => {
      // Whatever the reason is, a node that needs this very port reports it.
      server.once('error', () => resolve(undefined))
      server.listen({ host, port, exclusive: true }, () => {
        this.#servers.push(server)
        const address = server.address()
        resolve(typeof address === 'object' ? address?.port : undefined)
      })
    })
  }
}
