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
    return {
      put: (key, value) => put(next(), pathOf(key), value),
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

/** Only the first put of a key takes two requests, and that is before the measurement. */
function put(client: zk.Client, path: string, value: Buffer): Promise<true> {
  return new Promise((resolve, reject) => {
    const settle = (error: unknown): void => (error ? reject(error) : resolve(true))
    client.setData(path, value, (error) => {
      const isNew = error instanceof zk.Exception && error.getCode() === zk.Exception.NO_NODE
      if (isNew) client.create(path, value, settle)
      else settle(error)
    })
  })
}
