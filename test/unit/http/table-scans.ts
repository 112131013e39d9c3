import { Buffer } from 'node:buffer'
import type { Backend } from '../../../src/http/backend.ts'
import { compareBytes } from '../../../src/protocol/bytes.ts'
import type { ClusterView } from '../../../src/protocol/cluster-map.ts'
import { groupOfPartition } from '../../../src/protocol/ids.ts'
import { partitionOf } from '../../../src/protocol/partitioning.ts'
import type { ReadRecord } from '../../../src/protocol/read.ts'
import { keyAfter, type ScanEntry, type ScanPage } from '../../../src/protocol/scan.ts'
import type { CallOperation } from '../../../src/routing/types.ts'
import { NOTHING_KNOWN, SETTINGS } from '../state/cluster-maps.ts'

export function viewOf(
  backend: Pick<Backend, 'clusterId'>,
  partitions: number,
  clusterVersion = 1
): ClusterView {
  return {
    map: {
      clusterId: backend.clusterId(),
      epoch: 1,
      clusterVersion,
      settings: { ...SETTINGS, partitions, replicas: 1 },
      nodes: [],
      placements: [],
      firstReplicas: 0,
      nextReplica: 1
    },
    leaders: [],
    ...NOTHING_KNOWN
  }
}

/** Returns one group's page. `table` holds the keys of all groups as Latin-1 strings. */
export function pageOf(
  table: ReadonlyMap<string, ReadRecord>,
  { group, scan }: Extract<CallOperation, { readonly kind: 'scan' }>,
  partitions: number
): ScanPage {
  const { start, end, reverse, keysOnly, entriesMax, bytesMax } = scan
  const found = [...table]
    .map(
      ([name, record]): ScanEntry => ({
        ...record,
        key: new Uint8Array(Buffer.from(name, 'latin1'))
      })
    )
    .filter(({ key }) => groupOfPartition(partitionOf(key, partitions)) === group)
    .filter(({ key }) => compareBytes(key, start) >= 0 && (!end || compareBytes(key, end) < 0))
    .sort((a, b) => (reverse ? -1 : 1) * compareBytes(a.key, b.key))
  let bytes = 0
  let count = 0
  for (const { key, value } of found) {
    bytes += key.length + (keysOnly ? 0 : value.length)
    if (count === entriesMax || (count > 0 && bytes > bytesMax)) break
    count++
  }
  const next = found[count]?.key
  const included = found.slice(0, count)
  const entries = keysOnly
    ? included.map((entry) => ({ ...entry, value: new Uint8Array(0) }))
    : included
  return { entries, next: next && reverse ? keyAfter(next) : next }
}
