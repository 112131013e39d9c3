import { failure, KeyMeshError } from '../../base/protocol/errors.ts'
import { momentAt } from '../../base/protocol/moment.ts'
import { type Stamp, timeOfStamp } from '../../base/protocol/stamp.ts'
import { hasCode } from '../../client/promises.ts'
import { type Cluster, recordedPresentOf } from '../standby/cluster.ts'
import { highestCounter } from '../standby/seals.ts'
import { HEARTBEAT_MS, readSteps, type StepQuery } from '../standby/step-reader.ts'
import type { Step } from '../standby/steps.ts'

// A cluster on older copies of its data directories keeps its id, and its history shows the lost
// time as idle. New writes soon repeat its revisions, but never its stamps.

/** What a reader has seen of a cluster. */
export interface Seen {
  /** The cluster has issued this revision. */
  readonly counter: number
  /** The stamp of the last change, or 0 if it is unknown. */
  readonly changedAt: Stamp
}

export class RolledBack extends KeyMeshError {
  constructor() {
    super(failure('compacted', 'the cluster lacks changes that the archive has'))
  }
}

/** Between steps that are further apart, the cluster may have been stopped. */
const PAUSE_MS = 2 * HEARTBEAT_MS

export const hasChanges = ({ writes, flushes }: Step): boolean => writes.length + flushes.length > 0

export const seenAfter = (seen: Seen, step: Step): Seen => ({
  counter: Math.max(seen.counter, step.counter),
  changedAt: hasChanges(step) ? step.stamp : seen.changedAt
})

/** Rejects with RolledBack. Returns a stamp that the cluster had reached before the check. */
export async function checkNoRollback(source: Cluster, seen: Seen): Promise<Stamp> {
  const present = (await recordedPresentOf(source)) ?? 0
  if ((await highestCounter(source)) < seen.counter) throw new RolledBack()
  if (seen.changedAt > 0 && (await wasIdleAt(source, seen.changedAt))) throw new RolledBack()
  return present
}

/** Yields the steps of each millisecond. Checks the source at the start, and after each pause. */
export async function* checkedSteps(
  source: Cluster,
  query: StepQuery,
  start: Seen
): AsyncGenerator<Step> {
  let [seen, reached] = [start, await checkNoRollback(source, start)]
  for await (const step of readSteps(source, { ...query, perMillisecond: true })) {
    if (timeOfStamp(step.stamp - reached) > PAUSE_MS) reached = await checkNoRollback(source, seen)
    reached = Math.max(reached, step.stamp)
    seen = seenAfter(seen, step)
    yield step
  }
}

/** Whether the history has the millisecond of the stamp, but no change in it. */
async function wasIdleAt(source: Cluster, stamp: Stamp): Promise<boolean> {
  const time = timeOfStamp(stamp)
  const query = { since: momentAt(time), hurriesTo: stamp, perMillisecond: true }
  try {
    for await (const step of readSteps(source, query)) {
      if (hasChanges(step)) return timeOfStamp(step.stamp) > time
      if (step.stamp >= stamp) return true
    }
  } catch (error) {
    if (!hasCode(error, 'compacted')) throw error
  }
  return false
}
