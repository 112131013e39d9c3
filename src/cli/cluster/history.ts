import { formatDuration, formatRoundedSize, formatSize } from '../../base/platform/units.ts'
import type { ClusterView } from '../../base/protocol/cluster/view.ts'
import { dateOfStamp } from '../../base/protocol/history/dates.ts'
import { settingOf } from '../../base/protocol/settings/values.ts'
import { resultOf } from '../../client/calls/promises.ts'
import { readHistoryStatus } from '../../client/operations/cluster/history-status.ts'
import type { RequestRouter } from '../../client/routing/request-router.ts'

export interface HistorySummary {
  /** The settings `history` and `history-size`. */
  readonly ageMsMax: number
  readonly logBytesMax: number
  /** The oldest readable moment, in ISO format; absent unless all partitions report one. */
  readonly from?: string
  /** The size in one replica of each partition; absent if one has not answered. */
  readonly bytes?: number
}

/** The status matters most in an outage, and must then not wait long. */
const TIMEOUT_MS = 2_000

export async function summarizeHistory(
  router: Pick<RequestRouter, 'call'>,
  { map }: ClusterView
): Promise<HistorySummary> {
  const limits = {
    ageMsMax: settingOf(map, 'historyMs'),
    logBytesMax: settingOf(map, 'historyBytes')
  }
  const status = await resultOf(readHistoryStatus(router, map, TIMEOUT_MS))
  if (status === undefined) return limits
  const { bytes, oldest } = status
  if (oldest === Infinity) return { ...limits, bytes }
  return { ...limits, bytes, from: new Date(dateOfStamp(map, oldest) + 1).toISOString() }
}

export function formatHistory({ ageMsMax, logBytesMax, from, bytes }: HistorySummary): string {
  const limits = `at most ${formatDuration(ageMsMax)}, and ${formatSize(logBytesMax)} per log`
  if (bytes === undefined) return `unknown, because a partition does not answer; ${limits}`
  if (from === undefined) return `not all partitions record yet; ${limits}`
  return `${formatRoundedSize(bytes)} since ${from}; ${limits}`
}
