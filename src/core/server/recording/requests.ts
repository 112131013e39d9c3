import { isPrepareType } from '../../../base/protocol/commands/command.ts'
import { type GroupId, partitionOfGroup, SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import type { SlowRequest } from '../../../base/protocol/inspection/api.ts'
import { causeOfKey } from '../../../base/protocol/inspection/causes.ts'
import { partitionOf } from '../../../base/protocol/keys/partitioning.ts'
import { keyText } from '../../state/rows/row-keys.ts'
import { KeySample } from './key-sample.ts'
import { PartitionWork } from './partition-work.ts'
import { RecentItems } from './recent-items.ts'
import { COUNTED_KINDS } from './traffic.ts'

export const SLOW_REQUESTS_MAX = 100
const KEY_BYTES_MAX = 128
const WEIGHED_KEYS_MAX = 16
const COPIED_FIELDS = ['kind', 'code', 'tookMs', 'trace', 'turnMs', 'syncMs', 'roundMs', 'restMs']

/**
 * `key` is encoded with `keyText`. `time` is on the monotonic clock, and is converted when the node
 * reports the record.
 */
export type SlowRecord = Omit<SlowRequest, 'node' | 'key'> & { readonly key?: string }

/** The slow requests, busy keys and partition load that the request log records. */
export class RequestRecords {
  readonly slow = new RecentItems<SlowRecord>(SLOW_REQUESTS_MAX)
  readonly keys = new KeySample()
  /** Set only while the partition load is being polled. Otherwise requests are not counted. */
  load: GroupLoad | undefined
  readonly work = new PartitionWork()
  readonly #partitions: () => number

  constructor(partitions: () => number) {
    this.#partitions = partitions
  }

  /** Call for a request that `keys.isDue` has chosen, with its work in the unit of WORK. */
  addSample(keys: readonly Uint8Array[], work: number, now: number): void {
    this.keys.add(keys, now)
    const step = Math.ceil(keys.length / WEIGHED_KEYS_MAX)
    const weighed = keys.filter((_, i) => i % step === 0)
    for (const key of weighed) {
      const partition = partitionOf(key, this.#partitions())
      this.work.add(partition, work / weighed.length, causeOfKey(keyText(key)), now)
    }
  }

  /** `fields` are those of the request's log line. */
  addSlow(
    fields: Readonly<Record<string, unknown>>,
    key: Uint8Array | undefined,
    now: number
  ): void {
    const { group = SYSTEM_GROUP } = fields
    this.slow.add({
      ...(Object.fromEntries(COPIED_FIELDS.map((name) => [name, fields[name]])) as SlowRecord),
      ...(group === SYSTEM_GROUP ? {} : { partition: partitionOfGroup(Number(group)) }),
      ...(key === undefined ? {} : { key: keyText(key.subarray(0, KEY_BYTES_MAX)) }),
      time: now
    })
  }
}

/** The successful requests of each group since the monotonic time `since`. */
export class GroupLoad {
  readonly counts = new Map<GroupId, number>()
  readonly since: number

  constructor(since: number) {
    this.since = since
  }

  count(group: GroupId, kind: string, result: string): void {
    if (result !== 'ok' || !(COUNTED_KINDS.has(kind) || isPrepareType(kind))) return
    this.counts.set(group, (this.counts.get(group) ?? 0) + 1)
  }
}
