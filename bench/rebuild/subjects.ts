import process from 'node:process'
import { setTimeout as wait } from 'node:timers/promises'
import type { Sandbox } from '../../cluster/sandbox.ts'
import { seededRandom } from '../../src/base/platform/random.ts'
import { replaceEtcdMember, startEtcd } from '../rig/etcd.ts'
import { PARTITIONS_FLAG } from '../rig/flags.ts'
import { type Build, clientModule, startKeyMesh } from '../rig/keymesh.ts'
import { connectEtcd } from '../ycsb/etcd-client.ts'
import { keyAt, positionOf } from '../ycsb/keys.ts'
import { valueSource } from '../ycsb/values.ts'

// Each function fills three nodes of which one is dead, and returns the seconds that it takes to
// replace that one: from the start of the new process until it has all data.

export interface DataSet {
  readonly records: number
  readonly valueBytes: number
}

type Batch = readonly (readonly [key: string, value: Uint8Array])[]

const BATCH = { recordsMax: 100, bytesMax: 200_000 }
const WRITERS = 8
const TIMEOUT_MS = 120_000
/** Lets flushes and compactions end. */
const REST_MS = 15_000
const POLL_MS = 200
/**
 * With the default count, the log would still have all batches, and etcd would send no snapshot.
 */
const ETCD_ARGS = ['--quota-backend-bytes', String(2 ** 36), '--snapshot-count', '1000']

export async function rebuildKeyMesh(
  sandbox: Sandbox,
  name: string,
  build: Build,
  data: DataSet
): Promise<number> {
  const options = { name, program: build.program }
  const cluster = await startKeyMesh(sandbox, 3, PARTITIONS_FLAG.default, options)
  const { bytes, connect } = await clientModule(build.client)
  await cluster.kill(2)
  const kv = await connect({ seeds: cluster.seeds, codec: bytes, timeout: TIMEOUT_MS })
  await fill(data, (batch) => kv.batch(batch.map(([key, value]) => ({ put: key, value }))))
  await kv.close()
  const began = performance.now()
  const id = await cluster.add()
  while (!(await cluster.status(0)).nodes.some((node) => node.id === id)) await wait(POLL_MS)
  const dead = `${cluster.urls[0]}/v1/cluster/nodes/${cluster.ids[2]}`
  const removal = await fetch(dead, { method: 'DELETE' })
  if (!removal.ok) throw new Error(await removal.text())
  // For a moment, the status of a move that has just begun looks like that of a finished one.
  const url = await cluster.nodes[3]?.ready(TIMEOUT_MS)
  const isWhole = async (): Promise<boolean> =>
    (await (await fetch(`${url}/metrics`)).text()).includes(`\nkeymesh_keys ${data.records}\n`)
  while (!(await isWhole())) await wait(POLL_MS)
  const seconds = (performance.now() - began) / 1_000
  await cluster.stop()
  return seconds
}

export async function rebuildEtcd(sandbox: Sandbox, data: DataSet): Promise<number> {
  const { urls, pids } = await startEtcd(sandbox, 3, undefined, ETCD_ARGS)
  const client = await connectEtcd(urls)
  const dead = urls.findIndex((url) => url !== client.url)
  process.kill(pids[dead] as number, 'SIGKILL')
  await fill(data, (batch) => client.putAll(batch))
  client.close()
  const began = performance.now()
  await replaceEtcdMember(sandbox, client.url, `etcd-${dead + 1}`, ETCD_ARGS)
  return (performance.now() - began) / 1_000
}

/** The keys come in no order, so neighbouring keys are not neighbours in the files. */
async function fill(
  { records, valueBytes }: DataSet,
  write: (batch: Batch) => Promise<unknown>
): Promise<void> {
  const nextValue = valueSource('random', valueBytes, seededRandom('rebuild'))
  const size = Math.min(BATCH.recordsMax, Math.ceil(BATCH.bytesMax / valueBytes))
  let written = 0
  const writer = async (): Promise<void> => {
    while (written < records) {
      const [first, length] = [written, Math.min(size, records - written)]
      written += length
      await write(
        Array.from({ length }, (_, i) => [keyAt(positionOf(first + i)), nextValue()] as const)
      )
    }
  }
  await Promise.all(Array.from({ length: WRITERS }, writer))
  await wait(REST_MS)
}
