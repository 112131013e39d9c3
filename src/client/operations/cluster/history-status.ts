import type { TimeDeps } from '../../../base/platform/clock.ts'
import { type Coroutine, sleep } from '../../../base/platform/coroutine.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import type { HistoryStatus } from '../../../base/protocol/history/status.ts'
import type { RequestRouter } from '../../routing/request-router.ts'
import { allGroups, callAll } from '../moments/call-all.ts'

export interface AdminContext extends TimeDeps {
  readonly call: RequestRouter['call']
}

const RETRY_MS = 50

/** Adds up the histories of all partitions. Returns undefined if one does not answer. */
export function* readHistoryStatus(
  context: Pick<AdminContext, 'call'>,
  map: ClusterMap,
  timeoutMs: number
): Coroutine<HistoryStatus | undefined> {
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

/** Waits until all partitions follow the history settings of `map`. False after the timeout. */
export function* awaitHistorySettings(context: AdminContext, map: ClusterMap, timeoutMs: number) {
  const deadline = context.clock.monotonic() + timeoutMs
  const remainingMs = (): number => Math.max(1, deadline - context.clock.monotonic())
  for (;;) {
    const status = yield* readHistoryStatus(context, map, remainingMs())
    if (status === undefined) return false
    if (status.version >= (map.history?.version ?? 0)) return true
    if (remainingMs() <= RETRY_MS) return false
    yield* sleep(context.timers, RETRY_MS)
  }
}
