import { availableParallelism, cpus } from 'node:os'
import { UserError } from '../../cluster/arguments.ts'
import { HTTP_WARM_SHARE } from '../compare/cluster.ts'
import { orderOf } from '../compare/measure.ts'
import { type Failed, isBusyKeyLoad, type Outcome } from '../load/job.ts'
import { sum } from '../load/results.ts'
import { whole } from '../rig/figures.ts'
import { Latencies } from '../rig/latencies.ts'
import { type ClusterState, readClusterState } from './cluster-state.ts'
import { IN_FLIGHT, type Options } from './options.ts'
import { clusterName, type GrowthJob, type Subject } from './subject.ts'
import { needsPlainConnections } from './workload.ts'

type Workload = Pick<GrowthJob, 'api' | 'load'>

/** One measurement. Its transaction counts include the ramp. */
export interface Sample extends Workload, ClusterState, Pick<Subject, 'kind' | 'variant'> {
  readonly nodes: number
  readonly callers: number
  readonly calls: number
  /** In emulated time, if the cluster is emulated. */
  readonly perSecond: number
  /** In the same time as the rate. */
  readonly p99Ms: number
  readonly failed: readonly Failed[]
  /** CPU time per call of all nodes; NaN for an external cluster. */
  readonly nodesMicros: number
  /** The share of this machine's cores that was in use, by any process. */
  readonly machineBusy: number
  /** The share of one core that the generator used. */
  readonly generatorBusy: number
}

/** Fast enough to keep the cores busy, and lets the compiler see the code of the emulation. */
const WARM_SLOWDOWN = 2
const WARM_SECONDS_MAX = 3_600
const WARM_ATTEMPTS_MAX = 20
/** The length of the ramp, relative to the measurement. */
const RAMP_SHARE = 1 / 3

/** Warms up by calls per node, because each node's JIT compiler needs the same number of them. */
export async function warmUp(subject: Subject, options: Options): Promise<void> {
  const nodes = subject.endpoints.urls.length
  const inFlight = nodes * Math.min(options.inFlight, IN_FLIGHT)
  await subject.emulation?.resume(WARM_SLOWDOWN)
  for (const { api, load } of workloadsOf(options)) {
    const apiShare = api === options.apis[0] ? 1 : HTTP_WARM_SHARE
    // Busy keys can be much slower, and need little code that the other loads have not run.
    const divisor = load === 'txn' ? 1 : isBusyKeyLoad(load) ? 30 : 3
    let calls = Math.ceil((nodes * options.warmCalls * apiShare) / divisor)
    const job = { api, load, inFlight, rampMs: 0, seconds: WARM_SECONDS_MAX }
    // A failed call ends a job, which would leave this cluster colder than the others.
    for (let attempt = 0; attempt < WARM_ATTEMPTS_MAX && calls > 0; attempt++)
      calls -= (await runJob(subject, { ...job, calls }, 'warm-up')).operations
    if (calls > 0)
      throw new UserError(`calls of ${load} keep failing in the warm-up; try a lower --in-flight`)
  }
  await subject.emulation?.pause()
}

/** Measures every load on one cluster after another. */
export async function measureRound(
  subjects: readonly Subject[],
  round: number,
  options: Options
): Promise<Sample[]> {
  const samples: Sample[] = []
  const phase = `round ${round + 1} of ${options.rounds}`
  for (const subject of orderOf(subjects, round)) {
    await subject.emulation?.resume(options.slowdown)
    for (const workload of workloadsOf(options)) {
      samples.push(await measure(subject, workload, options, phase))
    }
    await subject.emulation?.pause()
  }
  return samples
}

function workloadsOf({ apis, loads }: Options): Workload[] {
  return apis.flatMap((api) => loads.map((load) => ({ api, load })))
}

async function measure(
  subject: Subject,
  workload: Workload,
  options: Options,
  phase: string
): Promise<Sample> {
  const { kind, variant, endpoints } = subject
  const nodes = endpoints.urls.length
  const callers = nodes * options.inFlight
  const slowdown = kind === 'emulated' ? options.slowdown : 1
  // The emulation slows the timer that ends a `Window`, but not that of its ramp.
  const length = {
    rampMs: 1_000 * options.seconds * RAMP_SHARE,
    seconds: options.seconds / slowdown,
    isAligned: true
  }
  const before = await readClusterState(endpoints)
  const busySinceStart = watchCores()
  const outcome = await runJob(subject, { ...workload, ...length, inFlight: callers }, phase)
  const busy = busySinceStart()
  const after = await readClusterState(endpoints)
  const { operations: calls, seconds, ownMicros, failed } = outcome
  const realMicros = seconds * slowdown * 1e6
  const nodesMicros = sum(outcome.cpuMicros.map((micros) => micros ?? Number.NaN))
  return {
    ...workload,
    ...after,
    kind,
    variant,
    nodes,
    callers,
    calls,
    failed,
    perSecond: calls / seconds,
    p99Ms: p99Of(outcome, workload, slowdown),
    started: after.started - before.started,
    oneEntry: after.oneEntry - before.oneEntry,
    recovered: after.recovered - before.recovered,
    aborted: after.aborted - before.aborted,
    nodesMicros: kind === 'external' ? Number.NaN : nodesMicros / calls,
    // A container may be limited to fewer cores than the machine has.
    machineBusy: Math.max(busy, (nodesMicros + ownMicros) / realMicros / availableParallelism()),
    generatorBusy: ownMicros / realMicros
  }
}

/** The emulation does not slow the clock with which autocannon measures. */
export function p99Of(
  outcome: Pick<Outcome, 'latencies'>,
  { api, load }: Workload,
  slowdown: number
) {
  const latencies = new Latencies()
  latencies.addEncoded(outcome.latencies)
  return latencies.at(0.99) / (api === 'http' && !needsPlainConnections(load) ? slowdown : 1)
}

/** Reports progress on stderr. */
async function runJob(
  { kind, variant, endpoints, generator, pids }: Subject,
  job: Omit<GrowthJob, 'pids' | 'firstNode'>,
  phase: string
): Promise<Outcome> {
  const outcome = await generator.run({ ...job, pids, firstNode: 0 })
  const { operations, seconds, failed } = outcome
  const figures = [`${whole(operations)} calls`, `${whole(operations / seconds)}/s`]
  figures.push(...failed.map(({ count, code }) => `${whole(count)} failed (${code})`))
  const cluster = clusterName({ nodes: endpoints.urls.length, kind, variant })
  const name = `${cluster}, ${job.api}, ${job.load}`
  console.error(`${phase}: ${name}: ${figures.join(', ')}`)
  return outcome
}

/** Returns a function that gives the share of all cores that has been in use since this call. */
function watchCores(): () => number {
  const busyMs = (): number => sum(cpus().map(({ times }) => times.user + times.nice + times.sys))
  const [before, began] = [busyMs(), performance.now()]
  return () => (busyMs() - before) / (performance.now() - began) / cpus().length
}
