import { formatDuration } from '../../platform/units.ts'
import type { NewSettings } from './table.ts'

interface Cluster {
  readonly settings: NewSettings
  readonly partitions: readonly { readonly replicas: readonly unknown[] }[]
}

/** What `change` deletes. The command line and the console ask before they make such a change. */
export function lossesOf(change: NewSettings, { settings, partitions }: Cluster): string[] {
  const { historyMs = 0 } = settings
  const losses: string[] = []
  if (change.historyMs === 0 && historyMs > 0) {
    losses.push(
      `This erases the history of up to ${formatDuration(historyMs)}. No earlier change ` +
        'can then be undone, and standbys and continuous backups stop.'
    )
  }
  if (change.replicas === 1 && partitions.some(({ replicas }) => replicas.length > 1)) {
    losses.push(
      'This deletes all copies of each partition but one. The loss of one disk then loses data.'
    )
  }
  return losses
}
