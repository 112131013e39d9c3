import { join } from 'node:path'
import process from 'node:process'
import { type KV, Kvm } from '@nats-io/kv'
import { connect } from '@nats-io/transport-node'
import { freePorts } from '../../cluster/ports.ts'
import { startServer, untilReady, versionOf } from '../rig/server.ts'
import { HOST, type Peer, roundRobin } from './peer.ts'

const PROGRAM = process.env.BENCH_NATS ?? 'nats-server'
const BUCKET = 'bench'

/** A JetStream bucket in files, with a replica on every node. Any replica answers reads. */
export const nats: Peer = {
  title: 'NATS KV',
  library: '@nats-io/kv',
  syncsOnMajority: 'no: replicated, synced later',
  reads: 'may be stale',
  howToInstall:
    'Run `apt-get install nats-server` (it goes to /usr/sbin), or set BENCH_NATS to the program.',
  hasJit: false,
  version: () => versionOf(PROGRAM, ['--version']),

  async start(sandbox, nodes) {
    const free = await freePorts(2 * nodes)
    const ports = free.splice(0, nodes)
    const routes = free.map((port) => `nats://${HOST}:${port}`)
    const servers = routes.map((route, i) => {
      const name = `nats-${i + 1}`
      const args = ['--name', name, '--addr', HOST, '--port', String(ports[i])]
      args.push('--jetstream', '--store_dir', join(sandbox.directory, name))
      args.push('--cluster_name', 'bench', '--cluster', route, '--routes', routes.join(','))
      return startServer(sandbox, name, [PROGRAM, ...args])
    })
    for (const port of ports) await untilReady(servers, () => createBucket(port, nodes))
    return { ports, pids: servers.map(({ pid }) => pid) }
  },

  async connect(ports) {
    const next = roundRobin(await Promise.all(ports.map(openBucket)))
    return {
      put: (key, value) => next().put(key, value),
      get: async (key) => (await next().get(key))?.value
    }
  }
}

/** Creates the bucket unless it exists, and checks that it accepts a write. */
async function createBucket(port: number, replicas: number): Promise<void> {
  const connection = await connect({ servers: `${HOST}:${port}` })
  try {
    const bucket = await new Kvm(connection).create(BUCKET, { replicas, storage: 'file' })
    await bucket.put('ready', 'yes')
  } finally {
    await connection.close()
  }
}

async function openBucket(port: number): Promise<KV> {
  const connection = await connect({ servers: `${HOST}:${port}` })
  return await new Kvm(connection).open(BUCKET, { allow_direct: true })
}
