import type { Cancel, TimeDeps } from '../../../base/platform/clock.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import type { HistoryStatus } from '../../../base/protocol/history/status.ts'
import type { RequestRouter } from '../../routing/request-router.ts'
import { allGroups, callAll } from '../moments/call-all.ts'

export interface AdminContext extends TimeDeps {
  readonly call: RequestRouter['call']
}

const RETRY_MS = 50

/**
 * Adds up the histories of all partitions, or passes undefined if one does not answer. `done` is
 * not called after cancellation.
 */
export function readHistoryStatus(
  context: Pick<AdminContext, 'call'>,
  { settings }: ClusterMap,
  timeoutMs: number,
  done: (status: HistoryStatus | undefined) => void
): Cancel {
  const calls = allGroups(settings.partitions).map(
    (group) => ({ kind: 'history-status', group }) as const
  )
  return callAll<'history-status'>(context, calls, timeoutMs, (outcomes) => {
    const all = outcomes.flatMap((outcome) => (outcome.ok ? outcome.status : []))
    done(all.length === outcomes.length ? all.reduce(combine) : undefined)
  })
}

const combine = (a: HistoryStatus, b: HistoryStatus): HistoryStatus => ({
  version: Math.min(a.version, b.version),
  bytes: a.bytes + b.bytes,
  oldest: Math.max(a.oldest, b.oldest)
})

/**
 * Waits until all partitions follow the history settings of `map`. `done` is called once, with
 * false after a timeout or a cancellation.
 */
export function awaitHistorySettings(
  context: AdminContext,
  map: ClusterMap,
  timeoutMs: number,
  done: (areInEffect: boolean) => void
): Cancel {
  const deadline = context.clock.monotonic() + timeoutMs
  const remainingMs = (): number => Math.max(1, deadline - context.clock.monotonic())
  let cancel: Cancel = () => {}
  let isDone = false
  const end = (areInEffect: boolean): void => {
    if (isDone) return
    isDone = true
    cancel()
    done(areInEffect)
  }
  const poll = (): void => {
    cancel = readHistoryStatus(context, map, remainingMs(), (status) => {
      if (status !== undefined && status.version >= (map.history?.version ?? 0)) end(true)
      else if (status === undefined || remainingMs() <= RETRY_MS) end(false)
      else cancel = context.timers.after(RETRY_MS, poll)
    })
  }
  poll()
  return () => end(false)
}
