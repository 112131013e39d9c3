import type { Cancel, TimeDeps } from '../../../base/platform/clock.ts'
import { type Coroutine, sleep, spawn, Task } from '../../../base/platform/coroutine.ts'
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
  map: ClusterMap,
  timeoutMs: number,
  done: (status: HistoryStatus | undefined) => void
): Cancel {
  return spawn(fetchStatus(context, map, timeoutMs), done)
}

function* fetchStatus(context: Pick<AdminContext, 'call'>, map: ClusterMap, timeoutMs: number) {
  const groups = allGroups(map.settings.partitions)
  const calls = groups.map((group) => ({ kind: 'history-status', group }) as const)
  const all = yield* callAll<'history-status'>(context, calls, timeoutMs)
  return all.ok ? all.results.map(({ status }) => status).reduce(combine) : undefined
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
  function* poll(): Coroutine<boolean> {
    for (;;) {
      const status = yield* fetchStatus(context, map, remainingMs())
      if (status === undefined) return false
      if (status.version >= (map.history?.version ?? 0)) return true
      if (remainingMs() <= RETRY_MS) return false
      yield* sleep(context.timers, RETRY_MS)
    }
  }
  const task = new Task(poll(), done)
  task.start()
  return () => task.end(false)
}
