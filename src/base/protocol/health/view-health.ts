import type { ByteReader } from '../bytes.ts'
import type { ClusterMap } from '../cluster/map.ts'
import type { NodeId } from '../ids.ts'
import { loadsOn } from './load.ts'
import { decodeHealthReport, type HealthReport } from './report.ts'

export function readViewHealth(reader: ByteReader, map: ClusterMap, names: readonly NodeId[]) {
  const reports = readReports(reader, map)
  return {
    reports,
    ...(reader.remaining > 0 && { loads: loadsOn(names).read(reader) }),
    ...(reader.remaining > 0 && { unrecordedOffsetMs: reader.signed() })
  }
}

function readReports(reader: ByteReader, map: ClusterMap): ReadonlyMap<NodeId, HealthReport> {
  const reports = new Map<NodeId, HealthReport>()
  for (const { id } of map.nodes) {
    const bytes = reader.bytes()
    if (bytes.length > 0) reports.set(id, decodeHealthReport(bytes))
  }
  return reports
}
