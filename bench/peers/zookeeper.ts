import { once } from 'node:events'
import { mkdirSync, writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import process from 'node:process'
import { text } from 'node:stream/consumers'
import zk from 'node-zookeeper-client'
import { freePorts } from '../../cluster/ports.ts'
import { startServer, untilReady, versionOf } from '../rig/server.ts'
import { HOST, type Peer, roundRobin } from './peer.ts'

const CLASSPATH = process.env.BENCH_ZOOKEEPER_CLASSPATH ?? '/usr/share/java/zookeeper.jar'
const MAIN = 'org.apache.zookeeper.server.quorum.QuorumPeerMain'
/** The heap limit that zkServer.sh sets. */
const HEAP = '-Xmx1000m'
/** The timing of zoo_sample.cfg. */
const TIMING = ['tickTime=2000', 'initLimit=10', 'syncLimit=5']
const CONNECT_MS_MAX = 30_000

/** Default settings. Each key is a znode, and a node answers reads from its own copy. */
export const zookeeper: Peer = {
  title: 'ZooKeeper',
  library: 'node-zookeeper-client',
  syncsOnMajority: 'yes',
  reads: 'may be stale',
  howToInstall:
    'Run `apt-get install zookeeper`, or put java on the PATH and set ' +
    "BENCH_ZOOKEEPER_CLASSPATH to the jars of a release ('DIR/lib/*').",
  hasJit: true,
  version: () =>
    versionOf('java', ['-cp', CLASSPATH, 'org.apache.zookeeper.version.VersionInfoMain']),

  async start(sandbox, nodes) {
    const free = await freePorts(3 * nodes)
    const ports = free.splice(0, nodes)
    const members = ports.map((_, i) => `server.${i + 1}=${HOST}:${free[i]}:${free[nodes + i]}`)
    const servers = ports.map((port, i) => {
      const name = `zookeeper-${i + 1}`
      const data = join(sandbox.directory, name)
      const file = join(data, 'zoo.cfg')
      const listen = [`clientPort=${port}`, `clientPortAddress=${HOST}`, 'admin.enableServer=false']
      mkdirSync(data)
      writeFileSync(join(data, 'myid'), String(i + 1))
      writeFileSync(file, [`dataDir=${data}`, ...TIMING, ...listen, ...members].join('\n'))
      return startServer(sandbox, name, ['java', HEAP, '-cp', CLASSPATH, MAIN, file])
    })
    await untilReady(servers, () => Promise.all(ports.map(checkInQuorum)))
    return { ports, pids: servers.map(({ pid }) => pid) }
  },

  async connect(ports) {
    const next = roundRobin(await Promise.all(ports.map(openSession)))
    const created = new Map<string, Promise<true>>()
    return {
      put: (key, value) => put(next(), pathOf(key), value, created),
      get: (key) =>
        new Promise((resolve, reject) => {
          next().getData(pathOf(key), (error, data) => (error ? reject(error) : resolve(data)))
        })
    }
  }
}

async function checkInQuorum(port: number): Promise<void> {
  const socket = connect({ port, host: HOST, signal: AbortSignal.timeout(2_000) })
  socket.write('srvr')
  const status = await text(socket)
  if (!/^Mode: (leader|follower)/m.test(status)) throw new Error(status)
}

async function openSession(port: number): Promise<zk.Client> {
  const client = zk.createClient(`${HOST}:${port}`)
  client.connect()
  await once(client, 'connected', { signal: AbortSignal.timeout(CONNECT_MS_MAX) })
  return client
}

function pathOf(key: string): string {
  return `/${key.replace('/', '-')}`
}

/** `created` holds the request that created each znode. Later puts must not overtake it. */
async function put(
  client: zk.Client,
  path: string,
  value: Buffer,
  created: Map<string, Promise<true>>
): Promise<true> {
  const { promise, resolve, reject } = Promise.withResolvers<true>()
  const settle = (error: unknown): void => (error ? reject(error) : resolve(true))
  if (created.has(path)) {
    await created.get(path)
    client.setData(path, value, settle)
  } else {
    created.set(path, promise)
    client.create(path, value, settle)
  }
  return await promise
}
