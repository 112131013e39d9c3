import { UserError } from '../../cluster/arguments.ts'
import { isTransaction, type Job, type Load, type Outcome } from '../load/job.ts'
import { sum } from '../load/results.ts'
import { whole } from '../rig/figures.ts'
import type { Generator } from '../rig/generator.ts'
import { Latencies } from '../rig/latencies.ts'
import type { Options } from './options.ts'

/** A running cluster, and the generator that loads it through one API. */
export interface Target {
  readonly name: string
  readonly api: string
  readonly generator: Pick<Generator<Job, Outcome>, 'run'>
  readonly pids: readonly number[]
}

/** One measurement. CPU times are per call; that of the nodes is NaN where /proc is missing. */
export interface Sample {
  readonly name: string
  readonly api: string
  readonly load: Load
  readonly calls: number
  readonly perSecond: number
  readonly p99Ms: number
  /** As in Outcome. */
  readonly retries?: number | undefined
  readonly nodesMicros: number
  readonly clientMicros: number
}

const COUNTED_SECONDS_MAX = 3_600
const WARM_STEPS = 4
export const RAMP_MS = 200

/** Measures a fixed number of calls, from the first one. */
export async function measureCalls(
  target: Target,
  load: Load,
  calls: number,
  { inFlight }: Options
): Promise<Sample> {
  const length = { rampMs: 0, seconds: COUNTED_SECONDS_MAX, calls: Math.ceil(calls) }
  return await measure(target, { load, inFlight, ...length })
}

/**
 * Warms up by count, because a JIT compiler optimizes after a number of calls and not after a time.
 * The other loads share most of their code with puts, and need fewer calls.
 */
export async function warmUp(
  target: Target,
  loads: readonly Load[],
  puts: number,
  options: Options
): Promise<void> {
  for (const load of new Set<Load>(['put', ...loads])) {
    const calls = load === 'put' ? puts : puts / (isTransaction(load) ? 15 : 3)
    logProgress('warm-up', await measureCalls(target, load, calls, options))
  }
}

/**
 * V8 shrinks the heap of an idle process. Warming up in alternating steps keeps one cluster from
 * idling through the whole warm-up of the other.
 */
export async function warmUpByTurns(
  targets: readonly Target[],
  loads: readonly Load[],
  options: Options,
  shareOf = (_target: Target): number => 1
): Promise<void> {
  for (let step = 0; step < WARM_STEPS; step++) {
    for (const target of targets)
      await warmUp(target, loads, (options.warmPuts * shareOf(target)) / WARM_STEPS, options)
  }
}

/** Measures each load on one target after another, `options.rounds` times. */
export async function measureRounds(
  targets: readonly Target[],
  loads: readonly Load[],
  options: Options
): Promise<Sample[]> {
  const { rounds, seconds, inFlight } = options
  const samples: Sample[] = []
  for (let round = 0; round < rounds; round++) {
    for (const load of loads) {
      for (const target of orderOf(targets, round)) {
        const sample = await measure(target, { load, inFlight, seconds, rampMs: RAMP_MS })
        logProgress(`round ${round + 1} of ${rounds}`, sample)
        samples.push(sample)
      }
    }
  }
  return samples
}

/** Reverses every other round, so that no target always runs during the same one's compactions. */
export function orderOf<T>(targets: readonly T[], round: number): readonly T[] {
  return round % 2 === 0 ? targets : targets.toReversed()
}

export function logProgress(phase: string, { name, api, load, calls, perSecond }: Sample): void {
  console.error(`${phase}: ${name}, ${api}, ${load}: ${whole(calls)} calls, ${whole(perSecond)}/s`)
}

/** Throws if a call fails: errors can be faster than answers, and would distort the figures. */
export async function measure(
  { name, api, generator, pids }: Target,
  job: Omit<Job, 'pids' | 'firstNode'>
): Promise<Sample> {
  const outcome = await generator.run({ ...job, pids, firstNode: 0 })
  const [failure] = outcome.failed
  if (failure !== undefined) {
    const { count, code, example } = failure
    throw new UserError(`${name}, ${api}, ${job.load}: ${count} calls failed (${code}): ${example}`)
  }
  const calls = outcome.operations
  const latencies = new Latencies()
  latencies.addEncoded(outcome.latencies)
  return {
    name,
    api,
    load: job.load,
    calls,
    perSecond: calls / outcome.seconds,
    p99Ms: latencies.at(0.99),
    retries: outcome.retries,
    nodesMicros: sum(outcome.cpuMicros.map((micros) => micros ?? Number.NaN)) / Math.max(1, calls),
    clientMicros: outcome.ownMicros / Math.max(1, calls)
  }
}
