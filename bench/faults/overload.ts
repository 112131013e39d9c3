import { setTimeout as wait } from 'node:timers/promises'
import type { ProcessCluster } from '../../cluster/process-cluster.ts'
import type { Sandbox } from '../../cluster/sandbox.ts'
import { cpuMicros, residentBytes } from '../rig/cpu.ts'
import { at, rounded } from '../rig/figures.ts'
import { Generator } from '../rig/generator.ts'
import { startRestartable } from '../rig/keymesh.ts'
import { Latencies } from '../rig/latencies.ts'
import { atLeast, atMost, type Verdict } from '../rig/verdicts.ts'
import type { Sample } from './callers.ts'
import type { Options } from './options.ts'
import type { OverloadJob, OverloadOutcome, OverloadSettings } from './overload-generator.ts'
import { Probe } from './probe.ts'

/** Calls through one API with the same result code. */
export interface Ending {
  readonly way: 'client' | 'http'
  readonly code: string
  readonly count: number
  readonly p50Ms: number
  readonly p99Ms: number
  readonly example: string
}

export interface Overload {
  /** Peak throughput of successful calls, and the concurrency that reached it. */
  readonly peak: { readonly perSecond: number; readonly inFlight: number }
  readonly inFlight: number
  readonly usefulPerSecond: number
  readonly endings: readonly Ending[]
  /** Resident memory of each node in MiB, twice a second. */
  readonly residentMiB: readonly (readonly number[])[]
  /** The p99 latency of the probe before the overload. */
  readonly calmP99Ms: number
  /** Time after the overload until no probe call fails or exceeds `calmLimitMs`. */
  readonly healthyAfterMs: number
  readonly calmLimitMs: number
  readonly nodesAlive: number
  /** During the overload, in percent of a core. */
  readonly cpuPercent: {
    readonly nodes: readonly number[]
    readonly generators: readonly number[]
  }
  /** Event-loop delay of each generator. */
  readonly generatorsLateMs: readonly OverloadOutcome['lateMs'][]
}

type Load = Generator<OverloadJob, OverloadOutcome>

const GENERATOR = new URL('./overload-generator.ts', import.meta.url)
const LEVELS = [64, 128, 256, 512, 1_024]
const LEVEL_SECONDS = 5
const KEYS = 20_000
const TIMEOUT_MS = 1_000
const CALM_SECONDS = 5
const AFTER_SECONDS = 10
const MEMORY_EVERY_MS = 500
/** On a shared machine, calls take this long even without overload. */
const CALM_LIMIT_MS_MIN = 100

/** Offers far more load than the cluster can serve, and measures shedding and recovery. */
export async function overload(sandbox: Sandbox, options: Options): Promise<Overload> {
  const cluster = await startRestartable(sandbox, 'overload', options)
  const ways = [
    { way: 'client' as const, targets: cluster.seeds },
    { way: 'http' as const, targets: cluster.urls }
  ]
  const loads = await Promise.all(
    ways.map(({ way, targets }) => {
      const settings: OverloadSettings = { way, targets, keys: KEYS }
      return Generator.start<OverloadJob, OverloadOutcome>(sandbox, GENERATOR, settings)
    })
  )
  const peak = await findPeak(loads, options)
  const probe = await Probe.start(cluster)
  await wait(1_000)
  const calmFrom = probe.samples.length
  await wait(CALM_SECONDS * 1_000)
  const calm = probe.samples.slice(calmFrom)
  const memory = new Memory(cluster)
  const busy = cpuOf([...cluster.pids, ...loads.map(({ pid }) => pid)])
  const [outcomes, percents] = await Promise.all([
    together(loads, options, options.overloadInFlight, options.overloadSeconds),
    wait(options.overloadSeconds * 1_000).then(busy)
  ])
  await wait(AFTER_SECONDS * 1_000)
  memory.stop()
  await probe.stop()
  const nodesAlive = cluster.nodes.filter(({ exitStatus }) => exitStatus === undefined).length
  await cluster.stop()
  return {
    peak,
    inFlight: options.overloadInFlight,
    usefulPerSecond: rounded(usefulRate(outcomes, options.overloadSeconds)),
    endings: outcomes.flatMap((outcome, i) => endingsOf(outcome, ways[i]?.way ?? 'http')),
    residentMiB: memory.mebibytes,
    ...health(calm, probe.samples, Math.max(...outcomes.map(({ endedAt }) => endedAt))),
    nodesAlive,
    cpuPercent: {
      nodes: percents.slice(0, cluster.nodes.length),
      generators: percents.slice(cluster.nodes.length)
    },
    generatorsLateMs: outcomes.map(({ lateMs }) => lateMs)
  }
}

/** Returns a function that reports CPU use since now, in percent of a core. Linux only. */
function cpuOf(pids: readonly number[]): () => number[] {
  const before = pids.map(cpuMicros)
  const began = performance.now()
  return () => {
    const micros = (performance.now() - began) * 1_000
    const after = pids.map(cpuMicros)
    return after.flatMap((used, i) => {
      const first = before[i]
      return used === undefined || first === undefined
        ? []
        : rounded(((used - first) / micros) * 100)
    })
  }
}

async function findPeak(loads: readonly Load[], options: Options): Promise<Overload['peak']> {
  // Warm-up for the JIT compiler.
  await together(loads, options, LEVELS[0] ?? 1, LEVEL_SECONDS)
  let peak = { perSecond: 0, inFlight: 0 }
  for (const inFlight of LEVELS) {
    const outcomes = await together(loads, options, inFlight, LEVEL_SECONDS)
    const perSecond = rounded(usefulRate(outcomes, LEVEL_SECONDS))
    console.error(`${inFlight} in flight: ${perSecond.toFixed(0)} successful operations per second`)
    if (perSecond > peak.perSecond) peak = { perSecond, inFlight }
  }
  return peak
}

async function together(
  loads: readonly Load[],
  { overloadPauseMs: shedPauseMs }: Options,
  inFlight: number,
  seconds: number
): Promise<OverloadOutcome[]> {
  const each = Math.ceil(inFlight / loads.length)
  const job = { inFlight: each, seconds, timeoutMs: TIMEOUT_MS, shedPauseMs }
  return await Promise.all(loads.map((load) => load.run(job)))
}

/** Without the first second, in which callers connect. */
function usefulRate(outcomes: readonly OverloadOutcome[], seconds: number): number {
  const counted = outcomes.flatMap(({ useful }) => useful.slice(1, seconds))
  return counted.reduce((sum, count) => sum + count, 0) / Math.max(1, seconds - 1)
}

function endingsOf({ kinds }: OverloadOutcome, way: Ending['way']): Ending[] {
  return kinds.map(({ code, count, example, latencies: encoded }) => {
    const latencies = new Latencies()
    latencies.addEncoded(encoded)
    const [p50Ms, p99Ms] = [latencies.at(0.5), latencies.at(0.99)].map(rounded)
    return { way, code, count, p50Ms: p50Ms ?? 0, p99Ms: p99Ms ?? 0, example }
  })
}

/** Samples the memory of the nodes until it is stopped. */
class Memory {
  readonly mebibytes: number[][]
  readonly #timer: NodeJS.Timeout

  constructor(cluster: ProcessCluster) {
    this.mebibytes = cluster.nodes.map(() => [])
    this.#timer = setInterval(() => {
      cluster.nodes.forEach(({ pid, exitStatus }, i) => {
        const bytes = exitStatus === undefined ? residentBytes(pid) : undefined
        if (bytes !== undefined) this.mebibytes[i]?.push(Math.round(bytes / 2 ** 20))
      })
    }, MEMORY_EVERY_MS)
  }

  stop(): void {
    clearInterval(this.#timer)
  }
}

function health(calm: readonly Sample[], all: readonly Sample[], endedAt: number) {
  const times = calm.map(({ ms }) => ms).sort((a, b) => a - b)
  const calmP99Ms = rounded(at(times, 0.99))
  const calmLimitMs = Math.max(CALM_LIMIT_MS_MIN, 3 * calmP99Ms)
  // Includes calls that started during the overload and ended after it.
  const after = all.filter(({ began, ms }) => began + ms >= endedAt)
  const bad = after.filter(({ ms, ended }) => ended.code !== '' || ms > calmLimitMs)
  const end = ({ began, ms }: Sample): number => began + ms
  const last = after.length === 0 ? endedAt + AFTER_SECONDS * 1_000 : 0
  const healthyAt = Math.max(endedAt, last, ...bad.map(end))
  const healthyAfterMs = rounded(healthyAt - endedAt)
  return { calmP99Ms, calmLimitMs: rounded(calmLimitMs), healthyAfterMs }
}

/** Memory in the last third of the run relative to the middle third, which reveals a leak. */
function growth(samples: readonly number[]): number {
  const third = Math.floor(samples.length / 3)
  const most = (part: readonly number[]): number => Math.max(1, ...part)
  return most(samples.slice(2 * third)) / most(samples.slice(third, 2 * third))
}

export function overloadVerdicts(result: Overload): Verdict[] {
  const { residentMiB, usefulPerSecond, peak, healthyAfterMs, endings, nodesAlive } = result
  const most = Math.max(...residentMiB.flat(), 0)
  const grown = Math.max(...residentMiB.map(growth))
  const shed = endings.find(({ way, code }) => way === 'http' && code === 'overloaded')
  const share = (usefulPerSecond / peak.perSecond) * 100
  return [
    atLeast('overload: surviving nodes', nodesAlive, residentMiB.length, 'nodes'),
    atMost('overload: peak memory of a node', most, 512, 'MiB'),
    atMost('overload: memory, last third ÷ middle third', grown, 1.2, 'times'),
    atLeast('overload: goodput relative to the peak', share, 80, '%'),
    ...(shed === undefined ? [] : [atMost('overload: 429 after, median', shed.p50Ms, 50, 'ms')]),
    atMost('overload: recovery time', healthyAfterMs / 1_000, 2, 's')
  ]
}
