import { ByteReader, ByteWriter, utf8, utf8Text } from '../../base/protocol/bytes.ts'
import type { GroupId } from '../../base/protocol/ids.ts'
import type { QueueReport } from '../../base/protocol/queue.ts'

/** The names of this many queues fit into a frame. */
export const REPORTED_QUEUES_MAX = 1_000

/** The reply to the request `queues`. */
export interface NodeQueueReport extends QueueReport {
  /** The partitions that the node leads. */
  readonly groups: readonly GroupId[]
}

/**
 * Layout: total, missingPartitions varints · count, groups · count, queues (prefix and name with
 * their lengths · pending, delayed, dead, ageMs varints).
 */
export function encodeNodeQueueReport(report: NodeQueueReport): Uint8Array {
  const { total, missingPartitions, groups, queues } = report
  const writer = new ByteWriter(256).varint(total).varint(missingPartitions).varint(groups.length)
  for (const group of groups) writer.varint(group)
  writer.varint(queues.length)
  for (const { prefix, name, pending, delayed, dead, ageMs } of queues) {
    writer.bytes(utf8(prefix)).bytes(utf8(name))
    writer.varint(pending).varint(delayed).varint(dead).varint(ageMs)
  }
  return writer.finish()
}

/** Throws Malformed. */
export function decodeNodeQueueReport(bytes: Uint8Array): NodeQueueReport {
  const reader = new ByteReader(bytes)
  const text = (): string => utf8Text(reader.bytes()) ?? ''
  const report = {
    total: reader.varint(),
    missingPartitions: reader.varint(),
    groups: reader.list(bytes.length, () => reader.varint()),
    queues: reader.list(REPORTED_QUEUES_MAX, () => ({
      prefix: text(),
      name: text(),
      pending: reader.varint(),
      delayed: reader.varint(),
      dead: reader.varint(),
      ageMs: reader.varint()
    }))
  }
  reader.end()
  return report
}
