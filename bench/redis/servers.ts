import { execFile } from 'node:child_process'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import process from 'node:process'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { Redis } from 'ioredis'
import { UserError } from '../../cluster/arguments.ts'
import { freePorts } from '../../cluster/ports.ts'
import type { Sandbox } from '../../cluster/sandbox.ts'
import { loadHash, partitionOf } from '../../src/base/protocol/keys/partitioning.ts'
import { homePrefix } from '../../src/client/redis/key-layout.ts'
import { NODES } from '../compare/options.ts'
import { HOST } from '../peers/peer.ts'
import { PROGRAM, redis } from '../peers/redis.ts'
import { CURRENT_BUILD, startKeyMesh } from '../rig/keymesh.ts'
import { startServer, untilReady } from '../rig/server.ts'
import { Connection } from './connection.ts'

export interface Servers {
  readonly title: string
  readonly ports: readonly number[]
  readonly pids: readonly number[]
}

export interface Cluster extends Servers {
  readonly seeds: readonly string[]
  /** The port of the node that leads the partition of database 0 now. */
  leaderPort(): Promise<number>
}

export const SPREAD_DATABASE = 1

export const run = promisify(execFile)

/** Starts a primary and a replica that both sync every write. Only the primary's port is listed. */
export async function startRedis(sandbox: Sandbox): Promise<Servers> {
  const version = redis.version()
  if (version === undefined) throw new UserError(`Redis was not found. ${redis.howToInstall}`)
  const ports = await freePorts(2)
  const [primary = 0] = ports
  const servers = ports.map((port) => {
    const data = join(sandbox.directory, `redis-${port}`)
    mkdirSync(data)
    const args = ['--bind', HOST, '--port', `${port}`, '--dir', data, '--save', '']
    args.push('--appendonly', 'yes', '--appendfsync', 'always', '--repl-diskless-sync-delay', '0')
    if (port !== primary) args.push('--replicaof', HOST, `${primary}`)
    return startServer(sandbox, `redis-${port}`, [PROGRAM, ...args])
  })
  const client = new Redis({ host: HOST, port: primary })
  // The client reconnects until the server listens. Without a listener, it prints each failure.
  client.on('error', () => {})
  await untilReady(servers, async () => {
    await client.set('ready', '')
    const copies = String(await client.call('WAITAOF', 1, 1, 1_000))
    if (copies !== '1,1') throw new Error(`WAITAOF returned ${copies}`)
  }).finally(() => client.disconnect())
  return { title: `Redis ${version}`, ports: [primary], pids: servers.map(({ pid }) => pid) }
}

export async function startBareServer(sandbox: Sandbox, valueBytes: number): Promise<Servers> {
  const [port = 0] = await freePorts(1)
  const program = fileURLToPath(new URL('./bare-server.ts', import.meta.url))
  const server = startServer(sandbox, 'bare', [
    process.execPath,
    program,
    `${port}`,
    `${valueBytes}`
  ])
  await untilReady([server], async () => (await Connection.open(port, 0)).close())
  return { title: 'Node.js', ports: [port], pids: [server.pid] }
}

export async function startCluster(sandbox: Sandbox, partitions: number): Promise<Cluster> {
  process.env.KEYMESH_REDIS = `${HOST}:0`
  const {
    nodes,
    seeds,
    urls: [httpUrl = '']
  } = await startKeyMesh(sandbox, NODES, partitions)
  const spread = ['redis', 'database', `${SPREAD_DATABASE}`, '--spread', '--seed', seeds[0] ?? '']
  await run(process.execPath, [fileURLToPath(CURRENT_BUILD.program), ...spread])
  const urls = await Promise.all(nodes.map((node) => node.listening('redis')))
  const ports = urls.map((url) => Number(new URL(url).port))
  const leaderPort = async (): Promise<number> => {
    const leader = await homeLeader(httpUrl)
    const port = ports[seeds.findIndex((seed) => seed.endsWith(`/${leader}`))]
    if (port === undefined) throw new UserError('the partition of database 0 has no leader')
    return port
  }
  return { title: 'KeyMesh', ports, seeds, leaderPort, pids: nodes.map(({ pid }) => pid) }
}

async function homeLeader(httpUrl: string): Promise<string | null | undefined> {
  await loadHash()
  const response = await fetch(`${httpUrl}/v1/cluster`)
  const { partitions } = (await response.json()) as { partitions: { leader: string | null }[] }
  return partitions[partitionOf(Buffer.from(homePrefix(0)), partitions.length)]?.leader
}
