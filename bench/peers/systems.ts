import type { Sandbox } from '../../cluster/sandbox.ts'
import { startBuild } from '../compare/cluster.ts'
import { measureCalls, type Sample, type Target } from '../compare/measure.ts'
import { NODES, type Options } from '../compare/options.ts'
import { readClusterState, retriesOf } from '../growth/cluster-state.ts'
import type { Endpoints } from '../growth/endpoints.ts'
import { BUSY_KEY_LOADS, type Job, type Load, type Outcome } from '../load/job.ts'
import { Generator } from '../rig/generator.ts'
import { CURRENT_BUILD } from '../rig/keymesh.ts'
import { etcdHttpGenerator } from './first-seconds.ts'
import type { PeerSettings } from './generator.ts'
import { type Guarantees, HOST } from './peer.ts'
import { PEERS, type PeerName } from './peers.ts'

/** A running cluster with all keys written, and one of its APIs. */
export interface System extends Target, Guarantees {
  readonly version: string
  readonly loads: readonly Load[]
  /** Its share of `--warm-puts`. */
  readonly warmShare: number
  /** The first puts that the cluster served. Only one API can send them. */
  readonly first: Sample | undefined
}

const GENERATOR = new URL('./generator.ts', import.meta.url)
const KEY_LOADS: readonly Load[] = ['put', 'get']
export const CONTENDED_LOADS: readonly Load[] = ['rmw', ...BUSY_KEY_LOADS]
export const ALL_LOADS: readonly Load[] = [...KEY_LOADS, 'txn', 'tagged', ...CONTENDED_LOADS]
/** The client has already warmed up the layers below HTTP. */
const HTTP_WARM_SHARE = 0.15
const JVM_WARM_SHARE = 0.33
/** For a server that is compiled ahead of time, only the generator has to warm up. */
const NATIVE_WARM_SHARE = 0.03

export async function openKeyMesh(sandbox: Sandbox, options: Options): Promise<System[]> {
  console.error('starting KeyMesh')
  const cluster = await startBuild(sandbox, { name: 'KeyMesh', ...CURRENT_BUILD }, options)
  const client = await cluster.target('client')
  const first = await measureCalls(client, 'put', options.keys, options)
  await cluster.fill()
  const http = await cluster.target('HTTP')
  const common = { version: '', syncsOnMajority: 'yes', reads: 'linearizable' }
  return [
    { ...withRetries(client, cluster.processes), ...common, loads: ALL_LOADS, warmShare: 1, first },
    { ...http, ...common, loads: KEY_LOADS, warmShare: HTTP_WARM_SHARE, first: undefined }
  ]
}

/** Takes the retries of the contended loads from the nodes' metrics. */
function withRetries(target: Target, endpoints: Endpoints): Target {
  const run = async (job: Job): Promise<Outcome> => {
    if (!CONTENDED_LOADS.includes(job.load)) return await target.generator.run(job)
    const before = await readClusterState(endpoints)
    const outcome = await target.generator.run(job)
    const after = await readClusterState(endpoints)
    const started = after.started - before.started
    return { ...outcome, retries: retriesOf({ started, aborted: after.aborted - before.aborted }) }
  }
  return { ...target, generator: { run } }
}

export async function openPeer(
  sandbox: Sandbox,
  id: PeerName,
  options: Options
): Promise<System[]> {
  const { title: name, library, syncsOnMajority, reads, hasJit, version, start } = PEERS[id]
  console.error(`starting ${name}`)
  const { ports, pids } = await start(sandbox, NODES)
  const { keys, valueBytes, partitions } = options
  const settings: PeerSettings = { peer: id, ports, keys, valueBytes, partitions }
  const generator = await Generator.start<Job, Outcome>(sandbox, GENERATOR, settings)
  const target = { name, api: `\`${library}\``, pids, generator }
  const system: System = {
    ...target,
    version: version() ?? '',
    syncsOnMajority,
    reads,
    loads: KEY_LOADS,
    warmShare: hasJit ? JVM_WARM_SHARE : NATIVE_WARM_SHARE,
    first: await measureCalls(target, 'put', keys, options)
  }
  if (id !== 'etcd') return [system]
  // Only etcd has transactions and an HTTP API to compare with those of KeyMesh.
  const urls = ports.map((port) => `http://${HOST}:${port}`)
  const http = await etcdHttpGenerator(sandbox, urls, options)
  return [
    { ...system, loads: ALL_LOADS },
    { ...system, api: 'HTTP', generator: http, first: undefined }
  ]
}
