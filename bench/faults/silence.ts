import { setTimeout as wait } from 'node:timers/promises'
import { UserError } from '../../cluster/arguments.ts'
import { ProcessCluster } from '../../cluster/process-cluster.ts'
import { Proxies } from '../../cluster/proxies.ts'
import type { Sandbox } from '../../cluster/sandbox.ts'
import { at, rounded } from '../rig/figures.ts'
import { openClient, startRestartable } from '../rig/keymesh.ts'
import { keyOfEach } from '../rig/keys.ts'
import type { Measurement } from '../rig/measurements.ts'
import { httpCaller } from './callers.ts'
import { leaderFrom } from './failover.ts'
import { firstWrite } from './first-write.ts'
import type { Options } from './options.ts'

export interface Silences {
  /** From each fault to the reply to a put that began just after it, sorted. */
  readonly ms: readonly number[]
  readonly medianMs: number
  readonly worstMs: number
}

const CALM_MS = 2_000
const VALUE = new Uint8Array(100).fill(0x61)

/** Stops a leader's process, so that its connections stay open, as after a power cut. */
export async function frozenLeader(sandbox: Sandbox, options: Options): Promise<Silences> {
  const cluster = await startRestartable(sandbox, 'frozen', options)
  const kv = await openClient(cluster.seeds)
  const silences = await repeat(cluster, options, async (leader, key) => {
    await kv.put(key, VALUE)
    cluster.nodes[leader]?.kill('SIGSTOP')
    const ms = await firstWrite(kv, key, performance.now())
    cluster.nodes[leader]?.kill('SIGCONT')
    return ms
  })
  await kv.close()
  await cluster.stop()
  return silences
}

/** Blocks the link between a leader and the node that gets the put. A third node reaches both. */
export async function silentLink(sandbox: Sandbox, options: Options): Promise<Silences> {
  if (Proxies.skipReason !== undefined) throw new UserError(`silent-link: ${Proxies.skipReason}`)
  const { nodes, partitions } = options
  const proxies = await Proxies.open(nodes, () => cluster.pids)
  const shape = { name: 'silent-link', nodes, partitions, portsOf: proxies.portsOf }
  const cluster: ProcessCluster = new ProcessCluster(sandbox, shape)
  await cluster.start()
  const silences = await repeat(cluster, options, async (leader, key) => {
    const follower = (leader + 1) % nodes
    const api = { keys: [key], value: VALUE, timeoutMs: 30_000 }
    const { call, close } = httpCaller(cluster.urls[follower] ?? '', api)
    await call(0)
    proxies.block(leader, follower)
    proxies.block(follower, leader)
    const began = performance.now()
    const { code, message } = await call(0)
    const ms = performance.now() - began
    proxies.heal()
    close()
    if (code !== '') throw new UserError(`a put beside a silent link failed: ${message}`)
    return ms
  })
  await cluster.stop()
  proxies.close()
  return silences
}

/** Calls `measure` with a leader and one of its keys, each time after the cluster has settled. */
async function repeat(
  cluster: ProcessCluster,
  { kills, partitions }: Options,
  measure: (leader: number, key: string) => Promise<number>
): Promise<Silences> {
  const keys = keyOfEach(partitions)
  const ms: number[] = []
  for (let i = 0; i < kills; i++) {
    await wait(CALM_MS)
    if (!(await cluster.waitUntilBalanced(0)))
      throw new UserError('the leaders did not become balanced')
    // The faults begin at different times between two heartbeats.
    await wait(CALM_MS * Math.random())
    const leader = await leaderFrom(cluster, i)
    const [partition = 0] = await cluster.ledBy(leader)
    ms.push(rounded(await measure(leader, keys[partition] ?? '')))
    console.error(`silence ${i + 1} of ${kills}: ${ms.at(-1)} ms`)
  }
  ms.sort((a, b) => a - b)
  return { ms, medianMs: at(ms, 0.5), worstMs: ms.at(-1) ?? 0 }
}

export function silenceMeasurements(what: string, { medianMs, worstMs }: Silences): Measurement[] {
  return [
    { what: `${what}: median`, value: medianMs / 1_000, unit: 's' },
    { what: `${what}: worst`, value: worstMs / 1_000, unit: 's' }
  ]
}
