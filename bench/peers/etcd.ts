import { Etcd3, type KVClient } from 'etcd3'
import type { Pair } from '../load/pairs.ts'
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
      get: async (key) => (await next().range({ key: Buffer.from(key) })).kvs[0]?.value,
      transactions: {
        putBoth: (keys, value) =>
          next().txn({ success: keys.map((key) => putOf(Buffer.from(key), value)) }),
        swap: (keys) => swap(next(), keys)
      }
    }
  }
}

const putOf = (key: Buffer, value: Buffer) => ({ request_put: { key, value } })

/** A transaction that fails returns the current values, so a retry takes only one request. */
async function swap(kv: KVClient, keys: Pair): Promise<true | undefined> {
  const reads = keys.map((key) => ({ request_range: { key: Buffer.from(key) } }))
  let result = await kv.txn({ success: reads })
  do {
    const [first, second] = result.responses.map((response) => response.response_range.kvs[0])
    if (first === undefined || second === undefined) return undefined
    result = await kv.txn({
      compare: [first, second].map(({ key, mod_revision }) => ({
        key,
        mod_revision,
        target: 'Mod',
        result: 'Equal'
      })),
      success: [putOf(first.key, second.value), putOf(second.key, first.value)],
      failure: reads
    })
  } while (!result.succeeded)
  return true
}
