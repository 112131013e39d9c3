import { setTimeout as wait } from 'node:timers/promises'
import type { KeyMesh } from 'keymesh'
import { UserError } from '../../cluster/arguments.ts'
import type { ProcessCluster } from '../../cluster/process-cluster.ts'
import type { Sandbox } from '../../cluster/sandbox.ts'
import { at, rounded } from '../rig/figures.ts'
import { openClient, restartUntilLeading, startRestartable } from '../rig/keymesh.ts'
import { keyOfEach } from '../rig/keys.ts'
import type { Measurement } from '../rig/measurements.ts'
import { type Call, clientCall, Log, Loops, type Sample } from './callers.ts'
import { firstWrite } from './first-write.ts'
import type { Options } from './options.ts'

export interface Kill {
  readonly node: number
  readonly ledPartitions: number
  /** From SIGKILL to the first acknowledged write, of each partition the node led, sorted. */
  readonly ms: readonly number[]
  readonly readyMs: number
  readonly leadersBackMs: number | null
}

export interface Failover {
  readonly kills: readonly Kill[]
  readonly medianMs: number
  readonly p90Ms: number
  readonly worstMs: number
  /** A light load of puts and gets on all partitions. A call counts in the phase it starts in. */
  readonly load: {
    /** From a kill until every partition has accepted a write. */
    readonly outage: Phase
    /** From then on, until the node is back and leads again. */
    readonly back: Phase
  }
}

interface Phase {
  readonly requests: number
  readonly longestMs: number
  readonly failed: Log['failed']
}

const VALUE = new Uint8Array(100).fill(0x61)
/** Pause between writes to one partition, which leaves CPU time for elections. */
const PAUSE_MS = 50
const CALM_MS = 2_000

/** Kills each node in turn, and times the first write to each partition that it led. */
export async function failover(sandbox: Sandbox, options: Options): Promise<Failover> {
  const cluster = await startRestartable(sandbox, 'failover', options)
  const keys = keyOfEach(options.partitions)
  const kv = await openClient(cluster.seeds)
  const load = new LightLoad(kv, keys)
  const kills: Kill[] = []
  for (let i = 0; i < options.kills; i++) {
    await wait(CALM_MS)
    const kill = await killOne({ cluster, kv, keys, load }, await leaderFrom(cluster, i))
    kills.push(kill)
    const { node, ledPartitions, ms } = kill
    const times = `median ${at(ms, 0.5).toFixed(0)} ms, worst ${(ms.at(-1) ?? 0).toFixed(0)} ms`
    console.error(`kill ${i + 1} of ${options.kills}: node ${node}, ${ledPartitions} led, ${times}`)
  }
  await load.stop()
  await kv.close()
  await cluster.stop()
  return {
    kills,
    ...summary(kills),
    load: { outage: phase(load.outage), back: phase(load.back) }
  }
}

/** The first node that leads a partition, counting from `start`. With one log, only one does. */
export async function leaderFrom(cluster: ProcessCluster, start: number): Promise<number> {
  const { length } = cluster.nodes
  for (let i = start; i < start + length; i++)
    if ((await cluster.ledBy(i % length)).length > 0) return i % length
  throw new UserError('no node leads a partition')
}

/** One caller for each partition. */
class LightLoad {
  readonly outage = new Log()
  readonly back = new Log()
  isOutage = false
  readonly #loops = new Loops()

  constructor(kv: KeyMesh<Uint8Array>, keys: readonly string[]) {
    for (const key of keys) {
      const call = clientCall(kv, { keys: [key], value: VALUE, timeoutMs: 5_000 })
      let log = this.back
      const begin: Call = (n) => {
        log = this.isOutage ? this.outage : this.back
        return call(n)
      }
      const record = (sample: Sample): void => log.add(sample)
      this.#loops.add({ call: begin, pauseMs: () => PAUSE_MS, record })
    }
  }

  async stop(): Promise<void> {
    await this.#loops.stop()
  }
}

function phase({ requests, longestMs, failed }: Log): Phase {
  return { requests, longestMs: rounded(longestMs), failed }
}

function summary(kills: readonly Kill[]) {
  const all = kills.flatMap(({ ms }) => ms).sort((a, b) => a - b)
  if (all.length === 0) throw new UserError('none of the killed nodes led a partition')
  return { medianMs: at(all, 0.5), p90Ms: at(all, 0.9), worstMs: all.at(-1) ?? 0 }
}

interface Context {
  readonly cluster: ProcessCluster
  readonly kv: KeyMesh<Uint8Array>
  readonly keys: readonly string[]
  readonly load: LightLoad
}

async function killOne({ cluster, kv, keys, load }: Context, victim: number): Promise<Kill> {
  const led = await cluster.ledBy(victim)
  load.isOutage = true
  const killed = performance.now()
  cluster.nodes[victim]?.kill('SIGKILL')
  // These writes start after the kill: an earlier one may already have been answered.
  const times = await Promise.all(led.map((p) => firstWrite(kv, keys[p] ?? '', killed)))
  load.isOutage = false
  const back = await restartUntilLeading(cluster, victim)
  return {
    node: victim + 1,
    ledPartitions: led.length,
    ms: times.map(rounded).sort((a, b) => a - b),
    readyMs: rounded(back.readyMs),
    leadersBackMs: back.leadersBackMs === null ? null : rounded(back.leadersBackMs)
  }
}

export function failoverMeasurements({ medianMs, worstMs, p90Ms }: Failover): Measurement[] {
  return [
    { what: 'failover: median', value: medianMs / 1_000, unit: 's' },
    { what: 'failover: p90', value: p90Ms / 1_000, unit: 's' },
    { what: 'failover: worst', value: worstMs / 1_000, unit: 's' }
  ]
}
