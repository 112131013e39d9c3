import { type ByteReader, type ByteWriter, Malformed } from './bytes.ts'
import type { Member } from './cluster-map.ts'
import { checkMembers, GROUPS_MAX, ID_BYTES_MAX, MEMBERS_MAX } from './cluster-map.ts'
import type { GroupId, LogId, NodeId } from './ids.ts'
import type { Codec } from './operation-codec.ts'

/** A log that a split creates. Its id is that of its first partition, which hosts it. */
export interface NewLog {
  readonly partitions: readonly GroupId[]
  /** On the nodes of the old log, with new replica ids. */
  readonly members: readonly Member[]
}

/**
 * A step of a split or a merge (docs/contributing/internals.md). `epoch` is that of the cluster map
 * which began the change. Every step is idempotent, and one of an earlier change has no effect.
 */
export type LogChange = { readonly epoch: number } & (
  | { readonly step: 'split'; readonly logs: readonly NewLog[] }
  /** In the source of a merge: stops writing its partitions, for `target` to adopt them. */
  | { readonly step: 'release'; readonly target: LogId }
  /** In the target: `node` has flushed the release. The last member's offer adopts the source. */
  | { readonly step: 'offer'; readonly source: LogId; readonly node: NodeId }
  /**
   * In the target: makes sure that `source` is never adopted, unless it already is. In the source,
   * where it names the target: uses up the epoch, so that no release can follow.
   */
  | { readonly step: 'refuse'; readonly source: LogId }
  /** In the source, after the target has refused it. */
  | { readonly step: 'resume' }
)

export type LogOperation = LogChange & { readonly type: 'change-log' }

const STEPS = ['split', 'release', 'offer', 'refuse', 'resume'] as const

/** Layout: step u8 · epoch · fields. A member is its replica id and its node. */
export const LOG_CODEC: Codec<LogOperation> = {
  tags: [80],
  size: (change) => (change.step === 'split' ? 512 * change.logs.length : 96),
  write(writer, change) {
    writer.u8(STEPS.indexOf(change.step)).varint(change.epoch)
    if (change.step === 'split') {
      writer.varint(change.logs.length)
      for (const log of change.logs) writeNewLog(writer, log)
    } else if (change.step === 'release') writer.varint(change.target)
    else if (change.step !== 'resume') writer.varint(change.source)
    if (change.step === 'offer') writer.text(change.node)
  },
  read(reader) {
    const step = STEPS[reader.u8()]
    const head = { type: 'change-log', epoch: reader.varint() } as const
    switch (step) {
      case 'split':
        return { ...head, step, logs: reader.list(GROUPS_MAX, readNewLog) }
      case 'release':
        return { ...head, step, target: reader.varint() }
      case 'offer':
        return { ...head, step, source: reader.varint(), node: reader.text(ID_BYTES_MAX) }
      case 'refuse':
        return { ...head, step, source: reader.varint() }
      case 'resume':
        return { ...head, step }
      default:
        throw new Malformed('unknown step of a log change')
    }
  }
}

function writeNewLog(writer: ByteWriter, { partitions, members }: NewLog): void {
  writeGroups(writer, partitions)
  writer.varint(members.length)
  for (const { replica, node } of members) writer.varint(replica).text(node)
}

function readNewLog(reader: ByteReader): NewLog {
  const partitions = readGroups(reader)
  const members = reader.list(MEMBERS_MAX, () => {
    return { replica: reader.varint(), node: reader.text(ID_BYTES_MAX), voter: true }
  })
  checkMembers(members)
  if (partitions.length === 0) throw new Malformed('a new log has no partition')
  return { partitions, members }
}

export function writeGroups(writer: ByteWriter, groups: readonly GroupId[]): void {
  writer.varint(groups.length)
  for (const group of groups) writer.varint(group)
}

export function readGroups(reader: ByteReader): readonly GroupId[] {
  return reader.list(GROUPS_MAX, () => reader.varint())
}
