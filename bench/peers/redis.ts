import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import process from 'node:process'
import { Cluster, Redis } from 'ioredis'
import { freePorts } from '../../cluster/ports.ts'
import { startServer, untilReady, versionOf } from '../rig/server.ts'
import { HOST, type Peer } from './peer.ts'

export const PROGRAM = process.env.BENCH_REDIS ?? 'redis-server'
const SLOTS = 16_384

/** Every node is a primary without replicas, with an append-only file. Needs Redis 7 or later. */
export const redis: Peer = {
  title: 'Redis Cluster',
  library: 'ioredis',
  syncsOnMajority: 'no: one copy, synced every second',
  reads: 'from the only copy',
  howToInstall:
    'Run `micromamba install -c conda-forge redis-server` or `apt-get install redis-server`, ' +
    'or set BENCH_REDIS to the program.',
  hasJit: false,
  version: () => versionOf(PROGRAM, ['--version']),

  async start(sandbox, nodes) {
    const busPorts = await freePorts(2 * nodes)
    const ports = busPorts.splice(0, nodes)
    const servers = ports.map((port, i) => {
      const name = `redis-${i + 1}`
      const data = join(sandbox.directory, name)
      mkdirSync(data)
      const args = ['--bind', HOST, '--port', String(port), '--dir', data]
      args.push('--cluster-enabled', 'yes', '--cluster-port', String(busPorts[i]))
      args.push('--appendonly', 'yes', '--appendfsync', 'everysec', '--save', '')
      return startServer(sandbox, name, [PROGRAM, ...args])
    })
    await untilReady(servers, () => Promise.all(ports.map((port) => clusterCommand(port, 'INFO'))))
    const firstSlot = (node: number): number => Math.floor((SLOTS * node) / nodes)
    for (const [i, port] of ports.entries()) {
      await clusterCommand(port, 'ADDSLOTSRANGE', firstSlot(i), firstSlot(i + 1) - 1)
      if (i > 0) await clusterCommand(port, 'MEET', HOST, String(ports[0]), String(busPorts[0]))
    }
    await untilReady(servers, () => Promise.all(ports.map(checkClusterState)))
    return { ports, pids: servers.map(({ pid }) => pid) }
  },

  async connect(ports) {
    // Pipelining sends the calls of one event-loop turn together, as the KeyMesh client does.
    const options = { enableAutoPipelining: true, lazyConnect: true }
    const cluster = new Cluster(
      ports.map((port) => ({ host: HOST, port })),
      options
    )
    await cluster.connect()
    return {
      put: (key, value) => cluster.set(key, value),
      get: async (key) => (await cluster.getBuffer(key)) ?? undefined
    }
  }
}

async function checkClusterState(port: number): Promise<void> {
  const info = await clusterCommand(port, 'INFO')
  if (!info.includes('cluster_state:ok')) throw new Error(info)
}

async function clusterCommand(port: number, ...args: (string | number)[]): Promise<string> {
  const node = new Redis({ host: HOST, port, retryStrategy: () => null })
  // A connection error also rejects the command. Without a listener, ioredis prints it.
  node.on('error', () => {})
  try {
    return String(await node.call('CLUSTER', ...args))
  } finally {
    node.disconnect()
  }
}
