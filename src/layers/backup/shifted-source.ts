import type { BackupRecord, Content } from '../../base/protocol/backup/records.ts'
import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import { clockOffsetOf } from '../../base/protocol/history/dates.ts'
import type { BackupHeader } from '../backup-files/file-format.ts'
import type { RestoreSource } from '../loading/restore-source.ts'
import { type ShiftHead, shiftedContent } from '../moments/contents.ts'
import { mapBatches } from '../moments/merge.ts'

/**
 * Converts the expiry times of a backup to the cluster time of `target`, so that they keep their
 * dates. `shiftHead` converts those in the head of a Redis value.
 */
export function inClusterTimeOf(
  target: ClusterMap,
  { source, header }: { readonly source: RestoreSource; readonly header: BackupHeader },
  shiftHead: ShiftHead
): RestoreSource {
  const byMs = (header.clockOffsetMs ?? 0) - clockOffsetOf(target)
  // Its own cluster time is exact, even if the clocks were wrong when the backup was made.
  if (byMs === 0 || header.cluster === target.clusterId) return source
  const shift = <T extends BackupRecord>(record: T): T =>
    record.type === 'put' ? shiftedContent(record as T & Content, byMs, shiftHead) : record
  return {
    markers: () => source.markers(),
    scan: (span) => mapBatches(source.scan(span), (records) => records.map(shift)),
    async *puts(prefix) {
      for await (const put of source.puts(prefix)) yield shift(put)
    },
    get: (key) => source.get(key).then((put) => put && shift(put))
  }
}
