import { Etcd3, type KVClient } from 'etcd3'
import type { Sale } from '../load/busy-keys.ts'
import type { Pair } from '../load/pairs.ts'
import { etcdVersion, startEtcd } from '../rig/etcd.ts'
import { type Attempts, HOST, type Peer, roundRobin } from './peer.ts'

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
    const attempts = { started: 0, aborted: 0 }
    return {
      put: (key, value) => next().put({ key: Buffer.from(key), value }),
      get: async (key) => (await next().range({ key: Buffer.from(key) })).kvs[0]?.value,
      transactions: {
        putBoth: (keys, value) => next().txn({ success: keys.map((key) => putOf(key, value)) }),
        swap: (keys) => compareAndSwap(next(), swapOf(keys), attempts),
        sell: (sale, value) => compareAndSwap(next(), updateOf(sale, value), attempts),
        attempts
      }
    }
  }
}

const putOf = (key: string, value: Buffer) => ({ request_put: { key: Buffer.from(key), value } })

/** Undefined for a missing key. */
type Values = readonly (Buffer | undefined)[]

interface Update {
  readonly keys: readonly string[]
  /** The puts for the current values of `keys`, or undefined to give up. */
  putsOf(values: Values): ReturnType<typeof putOf>[] | undefined
}

function swapOf(keys: Pair): Update {
  return {
    keys,
    putsOf: ([first, second]) => first && second && [putOf(keys[0], second), putOf(keys[1], first)]
  }
}

/** etcd has no increment, so it must read the counters. */
function updateOf({ order, increments }: Sale, value: Buffer): Update {
  return {
    keys: increments.map(({ increment }) => increment),
    putsOf: (values) => [
      ...(order === undefined ? [] : [putOf(order, value)]),
      ...increments.map(({ increment, by }, i) =>
        putOf(increment, Buffer.from(String(Number(values[i]?.toString() ?? 0) + by)))
      )
    ]
  }
}

/** A transaction that fails returns the current values, so a retry takes only one request. */
async function compareAndSwap(
  kv: KVClient,
  update: Update,
  attempts: Attempts
): Promise<true | undefined> {
  const keys = update.keys.map((key) => Buffer.from(key))
  const reads = keys.map((key) => ({ request_range: { key } }))
  let result = await kv.txn({ success: reads })
  do {
    const found = result.responses.map((response) => response.response_range.kvs[0])
    const success = update.putsOf(found.map((one) => one?.value))
    if (success === undefined) return undefined
    result = await kv.txn({
      compare: keys.map((key, i) => ({
        key,
        mod_revision: found[i]?.mod_revision ?? 0,
        target: 'Mod',
        result: 'Equal'
      })),
      success,
      failure: reads
    })
    attempts.started++
    if (!result.succeeded) attempts.aborted++
  } while (!result.succeeded)
  return true
}
