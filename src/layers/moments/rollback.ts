import { failure, KeyMeshError } from '../../base/protocol/errors.ts'
import { momentAt } from '../../base/protocol/history/moment.ts'
import { type Stamp, timeOfStamp } from '../../base/protocol/history/stamp.ts'
import { hasCode } from '../../client/calls/promises.ts'
import { type Cluster, recordedPresentOf } from './cluster.ts'
import { highestCounter } from './seals.ts'
import { EMPTY_STEP_MS, readSteps, type StepQuery } from './step-reader.ts'
import type { Step } from './steps.ts'

// Unless it gets a new id, a cluster on older copies of its disks shows the lost time as idle in
// its history. New writes soon repeat its revisions, but never its stamps.

/** What a reader has seen of a cluster. */
export interface Seen {
  /** The cluster has issued this revision. */
  readonly counter: number
  /** The stamp of the last change, or 0 if it is unknown. */
  readonly changedAt: Stamp
}

type OnWaiting = StepQuery['onWaiting']

export class RolledBack extends KeyMeshError {
  constructor() {
    super(failure('compacted', 'the cluster lacks changes that were read from it'))
  }
}

/** Between steps that are further apart, the cluster may have been stopped. */
const PAUSE_MS = 2 * EMPTY_STEP_MS

export const hasChanges = ({ writes, flushes }: Step): boolean => writes.length + flushes.length > 0

export const seenAfter = (seen: Seen, step: Step): Seen => ({
  counter: Math.max(seen.counter, step.counter),
  changedAt: step.changedAt ?? seen.changedAt
})

/** Rejects with RolledBack. Returns a stamp that the cluster had reached before the check. */
export async function checkNoRollback(
  source: Cluster,
  seen: Seen,
  onWaiting?: OnWaiting
): Promise<Stamp> {
  const present = (await recordedPresentOf(source)) ?? 0
  if ((await highestCounter(source)) < seen.counter) throw new RolledBack()
  if (seen.changedAt > 0 && (await wasIdleAt(source, seen.changedAt, onWaiting)))
    throw new RolledBack()
  return present
}

/** Checks the source after each pause, and at the start unless `checkNoRollback` just did. */
export async function* checkedSteps(
  source: Cluster,
  query: StepQuery,
  start: Seen,
  checkedAt?: Stamp
): AsyncGenerator<Step> {
  let seen = start
  const check = (): Promise<Stamp> => checkNoRollback(source, seen, query.onWaiting)
  let reached = checkedAt ?? (await check())
  for await (const step of readSteps(source, query)) {
    if (timeOfStamp(step.stamp - reached) > PAUSE_MS) reached = await check()
    reached = Math.max(reached, step.stamp)
    seen = seenAfter(seen, step)
    yield step
  }
}

/** Whether the history has the millisecond of the stamp, but no change in it. */
async function wasIdleAt(source: Cluster, stamp: Stamp, onWaiting: OnWaiting): Promise<boolean> {
  const time = timeOfStamp(stamp)
  const query = { since: momentAt(time), hurriesTo: stamp, perMillisecond: true, onWaiting }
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
