import { Utilization } from '../../base/platform/utilization.ts'
import type { NodeDeps } from '../runtime/ports.ts'

const PAUSE_MS_MIN = 20
/** A check must end under any load, because its view keeps old values on the disk. */
const PAUSE_MS_MAX = 1_000
/** On a thread that is always busy, a pause is this many times as long as the step before it. */
const PAUSE_FACTOR = 30

export interface BackgroundPaceDeps extends Pick<NodeDeps, 'busyMs' | 'clock' | 'timers'> {
  readonly isClosed: () => boolean
}

/** Call when a step has ended. Calls `next` when the next one is due. */
export type Pause = (next: () => void) => void

/** A check is `awaited` if a change of the cluster waits for its end. */
export type Urgency = 'routine' | 'awaited'

/**
 * Paces the consecutive steps of one check. A step takes ten times as long if its rows are in value
 * files, so a fixed pause would either waste an idle node or slow a busy one down. The other work
 * of the thread is measured during the pauses. A check hurries while its view `keepsSpace`.
 */
export function createPause(
  { busyMs, clock, timers, isClosed }: BackgroundPaceDeps,
  urgency: Urgency,
  keepsSpace = (): boolean => false
): Pause {
  const utilization = new Utilization(busyMs)
  let startedAt = clock.monotonic()
  return (next) => {
    const now = clock.monotonic()
    const factor = urgency === 'routine' && !keepsSpace() ? PAUSE_FACTOR : 0
    const pauseMs = PAUSE_MS_MIN + factor * utilization.latest * (now - startedAt)
    utilization.sample(now)
    timers.after(Math.min(PAUSE_MS_MAX, pauseMs), () => {
      startedAt = clock.monotonic()
      utilization.sample(startedAt)
      if (!isClosed()) next()
    })
  }
}
