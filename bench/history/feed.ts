import { UserError } from '../../cluster/arguments.ts'
import type { ProcessCluster } from '../../cluster/process-cluster.ts'
import { measure, RAMP_MS, type Target } from '../compare/measure.ts'
import type { Load } from '../load/job.ts'
import { whole } from '../rig/figures.ts'
import { openClient } from '../rig/keymesh.ts'
import { Latencies } from '../rig/latencies.ts'
import type { Measurement } from '../rig/measurements.ts'
import type { HistoryOptions } from './options.ts'

const MARKER = 'marker'

/**
 * Runs `work` while this process follows all changes, and returns their delays. They count from the
 * stamp, which a leader takes before it replicates the write.
 */
async function withFeed<T>(
  { seeds }: ProcessCluster,
  work: () => Promise<T>
): Promise<{ readonly result: T; readonly delays: Latencies }> {
  const kv = await openClient(seeds)
  const delays = new Latencies()
  const feed = kv.changes({})
  await feed.next()
  const follow = async (): Promise<void> => {
    for await (const { events } of feed) {
      const now = Date.now()
      for (const { key, time = 0 } of events) {
        if (key === MARKER) return
        delays.record(Math.max(0, now - time))
      }
    }
  }
  const workAndMark = async (): Promise<T> => {
    const result = await work()
    await kv.put(MARKER, new Uint8Array())
    return result
  }
  const [result] = await Promise.all([workAndMark(), follow()])
  await kv.close()
  return { result, delays }
}

export async function measureFeed(
  { processes, target }: { readonly processes: ProcessCluster; readonly target: Target },
  { load, peak }: { readonly load: Load; readonly peak: number },
  { inFlight, seconds, rounds }: HistoryOptions
): Promise<Measurement[]> {
  const job = { load, inFlight, rampMs: RAMP_MS, perSecond: peak / 2, seconds: seconds * rounds }
  // The first run warms up the code of the feed.
  await withFeed(processes, () => measure(target, { ...job, seconds: job.seconds / 2 }))
  const { result, delays } = await withFeed(processes, () => measure(target, job))
  if (delays.count < result.calls)
    throw new UserError(`the feed has ${delays.count} changes of ${result.calls} calls`)
  const percent = (100 * result.perSecond) / peak
  return [
    {
      what: `${load}: ${whole(result.perSecond)}/s beside the feed`,
      value: percent,
      unit: '% of peak'
    },
    {
      what: `${load}: p99 delay of the feed (median ${whole(delays.at(0.5))})`,
      value: delays.at(0.99),
      unit: 'ms'
    }
  ]
}
