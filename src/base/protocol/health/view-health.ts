import type { ByteReader } from '../bytes.ts'
import { type ClusterMap, NODES_MAX, nameAt } from '../cluster-map.ts'
import type { NodeId } from '../ids.ts'
import type { NodeLoad } from '../inspection/api.ts'
import { NODE_LOAD } from './load.ts'
import { decodeHealthReport, type HealthReport } from './report.ts'

export function readViewHealth(reader: ByteReader, map: ClusterMap, names: readonly NodeId[]) {
  const reports = readReports(reader, map)
  return {
    reports,
    ...(reader.remaining > 0 && { loads: readLoads(reader, names) }),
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

function readLoads(reader: ByteReader, names: readonly NodeId[]): ReadonlyMap<NodeId, NodeLoad> {
  return new Map(
    reader.list(NODES_MAX, () => [nameAt(names, reader.varint()), NODE_LOAD.read(reader)])
  )
}
