import { Etcd3 } from 'etcd3'
import { etcdVersion, startEtcd } from '../rig/etcd.ts'
import { HOST, type Peer, roundRobin } from './peer.ts'

/** Default settings, over gRPC. */
export const etcd: Peer = {
  title: 'etcd',
  library: 'etcd3',
  syncsOnMajority: 'yes',
  reads: 'linearizable',
  howToInstall:
    'Run `micromamba install -c conda-forge etcd` or `apt-get install etcd-server`, ' +
    'or set BENCH_ETCD to the program.',
  hasJit: false,
  version: etcdVersion,

  async start(sandbox, nodes) {
    const { urls, pids } = await startEtcd(sandbox, nodes)
    return { ports: urls.map((url) => Number(new URL(url).port)), pids }
  },

  async connect(ports) {
    const grpcOptions = { 'grpc.enable_http_proxy': 0 }
    const next = roundRobin(
      ports.map((port) => new Etcd3({ hosts: `${HOST}:${port}`, grpcOptions }).kv)
    )
    await next().range({ key: Buffer.from('ready') })
    return {
      put: (key, value) => next().put({ key: Buffer.from(key), value }),
      get: async (key) => (await next().range({ key: Buffer.from(key) })).kvs[0]?.value
    }
  }
}
