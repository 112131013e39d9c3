import { utf8, utf8Text } from '../../base/protocol/bytes.ts'
import {
  bytes,
  converted,
  type Layout,
  layout,
  list,
  varint
} from '../../base/protocol/encoding/layout.ts'
import { struct } from '../../base/protocol/encoding/struct.ts'
import type { GroupId } from '../../base/protocol/ids.ts'
import type { QueueReport } from '../../base/protocol/queue/jobs.ts'

/** The names of this many queues fit into a frame. */
export const REPORTED_QUEUES_MAX = 1_000

/** The reply to the request `queues`. */
export interface NodeQueueReport extends QueueReport {
  /** The partitions that the node leads. */
  readonly groups: readonly GroupId[]
}

const NAME = converted(bytes(), (name) => utf8Text(name) ?? '', utf8)
/** At most the size of the whole reply. */
const GROUP_COUNT = layout({
  ...varint,
  read: (reader) => reader.count(reader.offset + reader.remaining)
})
const QUEUE = struct(
  { prefix: NAME, name: NAME },
  { pending: varint, delayed: varint, dead: varint, ageMs: varint }
)

export const NODE_QUEUE_REPORT: Layout<NodeQueueReport> = struct({
  total: varint,
  missingPartitions: varint,
  groups: list(GROUP_COUNT, varint),
  queues: list(REPORTED_QUEUES_MAX, QUEUE)
})
