import { probe } from '../../../base/platform/code-probe.ts'
import { type Disk, DiskFault } from '../../../base/platform/disk.ts'
import type { Logger } from '../../../base/platform/logger.ts'
import { ByteReader, ByteWriter, Malformed } from '../../../base/protocol/bytes.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import type { ClusterId, GroupId } from '../../../base/protocol/ids.ts'
import { FRAME_BODY_BYTES_MAX } from '../../../base/protocol/limits.ts'
import type { NodeReplicas } from '../../replication/node-replicas.ts'
import type { RecentChangesCopy, StampedChange } from '../../replication/watches/recent-changes.ts'
import { checksum } from '../../storage/log/log-records.ts'

/*
 * A stopping node saves its recent changes, and the next start reads and deletes them. The file is
 * not synced: it holds only committed changes, so a lost or outdated one just ends watches.
 *
 * It has one section per group: length u32 · CRC-32 of the rest u32 · version u8 · cluster id text
 * · group, `after`, `upTo` varints · changes.
 * Change: position, revision varints · kind u8 · row key · for a put, the record · optional stamp.
 */
const FILE = 'watch-history'
const VERSION = 1
const HEADER_BYTES = 8
const KIND = { put: 0, deleted: 1, expired: 2 } as const
/** A flag in the kind. Stamps begin with cluster version 4. */
const HAS_STAMP = 0x80

interface SavedRecentChangesDeps {
  readonly disk: Disk
  readonly logger: Logger
  readonly nodeReplicas: Pick<NodeReplicas, 'watches' | 'replicas' | 'get' | 'diskSpace'>
  readonly map: () => ClusterMap | undefined
}

/** Lets watches continue after an orderly restart, in partitions without a stored history. */
export class SavedRecentChanges {
  readonly #deps: SavedRecentChangesDeps
  #isRestored = false

  constructor(deps: SavedRecentChangesDeps) {
    this.#deps = deps
  }

  /** Call after the last entry was applied. Throws DiskFault. */
  save(): void {
    const { disk, nodeReplicas, map } = this.#deps
    const hasSpace = disk.space().freeBytes > 2 * nodeReplicas.watches.recentSize.bytes
    if (!this.#isRestored || !hasSpace || nodeReplicas.diskSpace.level !== 'ok') return
    const file = disk.open(FILE)
    try {
      for (const replica of nodeReplicas.replicas()) {
        const copy = nodeReplicas.watches.copyRecent(replica)
        if (copy !== undefined)
          file.append(encodeSection(map()?.clusterId ?? '', replica.group, copy))
      }
    } finally {
      file.close()
    }
  }

  /** Call once all replicas are open. Throws DiskFault. */
  restore(): void {
    const { disk, logger } = this.#deps
    this.#isRestored = true
    const size = disk.size(FILE)
    if (size < 0) return
    try {
      for (let at = 0; at < size;) at = this.#restoreSection(at)
    } catch (error) {
      if (!(error instanceof Malformed || error instanceof DiskFault)) throw error
      logger.log('warn', 'watch history lost', { reason: error.message })
    }
    disk.remove(FILE)
  }

  /** Returns the offset of the next section. */
  #restoreSection(at: number): number {
    const { disk, nodeReplicas, map } = this.#deps
    const header = new ByteReader(disk.read(FILE, at, HEADER_BYTES))
    const [length, crc] = [header.u32(), header.u32()]
    const body = disk.read(FILE, at + HEADER_BYTES, length)
    if (checksum(body) !== crc) throw new Malformed('checksum mismatch')
    const reader = new ByteReader(body)
    if (reader.u8() !== VERSION) throw new Malformed('unknown version')
    const isOwn = reader.text(64) === map()?.clusterId
    const replica = nodeReplicas.get(reader.varint())
    if (isOwn && replica !== undefined) {
      probe('local-replicas: restores a watch history')
      const [after, upTo] = [reader.varint(), reader.varint()]
      nodeReplicas.watches.restoreRecent(replica, { after, upTo, changes: readChanges(reader) })
    }
    return at + HEADER_BYTES + length
  }
}

function encodeSection(clusterId: ClusterId, group: GroupId, copy: RecentChangesCopy): Uint8Array {
  const writer = new ByteWriter(4_096).u32(0).u32(0).u8(VERSION).text(clusterId)
  writer.varint(group).varint(copy.after).varint(copy.upTo)
  for (const { position, revision, rowKey, record, expired, stamp } of copy.changes) {
    const kind = record === undefined ? (expired ? KIND.expired : KIND.deleted) : KIND.put
    writer.varint(position).varint(revision)
    writer.u8(stamp > 0 ? kind | HAS_STAMP : kind).bytes(rowKey)
    if (record !== undefined) writer.bytes(record)
    if (stamp > 0) writer.varint(stamp)
  }
  const section = writer.finish()
  const body = section.subarray(HEADER_BYTES)
  section.set(new ByteWriter(HEADER_BYTES).u32(body.length).u32(checksum(body)).finish())
  return section
}

function* readChanges(reader: ByteReader): Iterable<StampedChange> {
  while (reader.remaining > 0) {
    const [position, revision, tag] = [reader.varint(), reader.varint(), reader.u8()]
    const kind = tag & ~HAS_STAMP
    const rowKey = reader.bytes(FRAME_BODY_BYTES_MAX)
    const record = kind === KIND.put ? reader.bytes(FRAME_BODY_BYTES_MAX) : undefined
    const stamp = tag & HAS_STAMP ? reader.varint() : 0
    yield { position, revision, stamp, rowKey, record, expired: kind === KIND.expired }
  }
}
