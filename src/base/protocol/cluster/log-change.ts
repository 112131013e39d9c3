import { checked, constant, list, text, type ValueOf, varint } from '../encoding/layout.ts'
import { struct } from '../encoding/struct.ts'
import { type UnionOf, union, variant } from '../encoding/union.ts'
import { checkMembers, GROUPS_MAX, ID_BYTES_MAX, MEMBERS_MAX } from './map.ts'

export const GROUPS = list(GROUPS_MAX, varint)

const MEMBERS = list(
  MEMBERS_MAX,
  struct({ replica: varint, node: text(ID_BYTES_MAX), voter: constant<boolean>(true) })
)

/** A log that a split creates. Its id is that of its first partition, which hosts it. */
export type NewLog = ValueOf<typeof NEW_LOG>
const NEW_LOG = checked(
  struct({
    partitions: GROUPS,
    /** On the nodes of the old log, with new replica ids. */
    members: MEMBERS
  }),
  ({ partitions, members }) => {
    checkMembers(members)
    return partitions.length === 0 && 'a new log has no partition'
  }
)

const STEPS = {
  split: variant(0, { epoch: varint, logs: list(GROUPS_MAX, NEW_LOG) }),
  /** In the source of a merge: stops writing its partitions, for `target` to adopt them. */
  release: variant(1, { epoch: varint, target: varint }),
  /** In the target: `node` has flushed the release. The last member's offer adopts the source. */
  offer: variant(2, { epoch: varint, source: varint, node: text(ID_BYTES_MAX) }),
  /**
   * In the target: makes sure that `source` is never adopted, unless it already is. In the source,
   * where it names the target: uses up the epoch, so that no release can follow.
   */
  refuse: variant(3, { epoch: varint, source: varint }),
  /** In the source, after the target has refused it. */
  resume: variant(4, { epoch: varint })
}

/**
 * A step of a split or a merge (docs/contributing/internals.md). `epoch` is that of the cluster map
 * which began the change. Every step is idempotent, and one of an earlier change has no effect.
 */
export type LogChange = ValueOf<typeof LOG_CHANGE>
const LOG_CHANGE = union('step', STEPS, () => 'unknown step of a log change')

export type LogOperation = UnionOf<typeof LOG_CODECS>
export const LOG_CODECS = { 'change-log': variant(80, LOG_CHANGE) }
