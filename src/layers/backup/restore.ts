import {
  BACKUP_BATCH_MAX,
  BACKUP_LEASE_MS,
  type BackupOperation
} from '../../base/protocol/backup/operation.ts'
import { type BackupRecord, recordSize } from '../../base/protocol/backup/records.ts'
import { successorCounter } from '../../base/protocol/backup/successor-counter.ts'
import type { KeyResult } from '../../base/protocol/commands/result.ts'
import { transientSlab } from '../../base/protocol/encoding/slab.ts'
import { errorOf, failure } from '../../base/protocol/errors.ts'
import { type ClusterId, type GroupId, groupName, hex } from '../../base/protocol/ids.ts'
import { partitionOf } from '../../base/protocol/keys/partitioning.ts'
import { spanOfPrefix } from '../../base/protocol/reads/scan.ts'
import { unexpectedReply } from '../../client/calls/promises.ts'
import { allGroups } from '../../client/operations/moments/call-all.ts'
import type { BackupContext } from '../../client/operations/moments/cut.ts'
import { type ScanContext, ScanStream } from '../../client/operations/scans/scan.ts'
import type { BackupHeader } from '../backup-files/file-format.ts'
import { mapConcurrently } from '../files/window.ts'
import { clocksOf, FIRST_GROUP, mutate } from '../moments/cluster.ts'
import { type Batches, mapBatches, mergeByKey } from '../moments/merge.ts'
import { isRestored } from '../moments/record-kinds.ts'
import { batchesOf, deletionsOf, WHOLE_SCAN } from '../moments/scan-batches.ts'

export interface RestoreTarget {
  readonly cluster: ClusterId
  readonly partitions: number
  /** All restored keys begin with this prefix. */
  readonly prefix: Uint8Array
  /** The timeout of each request. */
  readonly timeoutMs: number
  readonly signal?: AbortSignal | undefined
}

/** Records are collected up to this size, so that each partition receives many per command. */
const BUFFER_BYTES = 4 * 1024 * 1024
const COMMAND_BYTES = 256 * 1024
const COMMANDS_IN_FLIGHT_MAX = 8
const DELETES_MIN = 4
/** A command counts as slow if it takes this much longer than the fastest. */
const SLOW_COMMAND_MS = 250

/** Writes backup records into a cluster. Methods reject with KeyMeshError or `signal.reason`. */
export class Restorer {
  readonly #context: BackupContext & ScanContext
  readonly #target: RestoreTarget
  readonly #groups: readonly GroupId[]
  /** The groups whose last written record is a page of a Redis collection. */
  readonly #afterPage = new Set<GroupId>()
  /** The new id under which the pages of the current Redis collection are stored. */
  #pageSet: string | undefined
  /**
   * A delete of a few bytes can copy a megabyte into the history, while the node serves nothing
   * else. The sizes are unknown, so the deletes of a command follow the time that earlier ones
   * took.
   */
  #deletesMax = DELETES_MIN
  #fastestMs = Infinity

  constructor(context: BackupContext & ScanContext, target: RestoreTarget) {
    this.#context = context
    this.#target = target
    this.#groups = allGroups(target.partitions)
  }

  /**
   * Adds a deletion for each key in the cluster that starts with the prefix and is not in
   * `records`.
   */
  withDeletions(records: Batches<BackupRecord>): Batches<BackupRecord> {
    const { prefix, timeoutMs, signal } = this.#target
    const span = spanOfPrefix(prefix)
    const query = { ...WHOLE_SCAN, groups: this.#groups, span, keysOnly: true, areKeysEnough: true }
    const keys = batchesOf(new ScanStream(this.#context, query, { timeoutMs }), signal)
    const others = mapBatches(keys, (batch) => batch.filter(isRestored))
    return mergeByKey(records, deletionsOf(others))
  }

  /** Writes no key, but rejects unless the caller may restore. */
  async authorize(): Promise<void> {
    await this.#mutate(FIRST_GROUP, { type: 'restore', followsPage: false, records: [] })
  }

  /** Raises the revision counters of all partitions. Must precede the `write` of a backup file. */
  async begin(backup: BackupHeader): Promise<void> {
    const { cluster, prefix } = this.#target
    // A cluster has already passed the counter of its own backup.
    const known = backup.cluster === cluster ? { ...backup, counter: 0 } : backup
    // A node that has just started knows the date once it has accepted a write.
    await this.authorize()
    const { date } = await clocksOf({ ...this.#target, context: this.#context })
    const counter = successorCounter(known, date)
    const operation = { type: 'begin-restore', source: backup.cluster, prefix, counter } as const
    await forEachConcurrently(this.#groups, async (group) => {
      const result = await this.#mutate(group, operation)
      if (result.type !== 'done') throw unexpectedReply(result.type)
    })
  }

  async write(records: Batches<BackupRecord>): Promise<void> {
    const { partitions, signal } = this.#target
    const buffers = this.#groups.map((group) => ({ group, records: [] as BackupRecord[] }))
    const flush = (): Promise<void> =>
      forEachConcurrently(buffers, (buffer) => this.#drain(buffer.group, buffer.records))
    let bytes = 0
    for await (const batch of records) {
      signal?.throwIfAborted()
      for (const record of batch) {
        if (!isRestored(record)) continue
        buffers[partitionOf(record.key, partitions)]?.records.push(this.#prepare(record))
        bytes += recordSize(record)
      }
      // Written pages expire unless their key follows, and further records may take long to come.
      const endsCollection = this.#afterPage.size > 0 && this.#pageSet === undefined
      if (bytes < BUFFER_BYTES && !endsCollection) continue
      await flush()
      bytes = 0
    }
    await flush()
  }

  /**
   * Copies the record, because a view would keep its whole file block in memory. A Redis collection
   * gets a new `pageSet` id, because the cluster may still use the id in the backup.
   */
  #prepare(record: BackupRecord): BackupRecord {
    const key = transientSlab.copy(record.key)
    if (record.type === 'delete') return { type: 'delete', key }
    const copy = { ...record, key, value: transientSlab.copy(record.value) }
    if (copy.type === 'put' && !copy.attributes?.pageSet) return copy
    const pageSet = this.#pageSet ?? hex(this.#context.random.bytes(16))
    this.#pageSet = copy.type === 'page' ? pageSet : undefined
    return copy.type === 'page' ? { ...copy, pageSet } : { ...copy, attributes: { pageSet } }
  }

  /** Sends one command at a time, so that a key is written only after all of its pages. */
  async #drain(group: GroupId, buffer: BackupRecord[]): Promise<void> {
    while (buffer.length > 0) {
      const records = buffer.slice(0, commandLength(buffer, this.#deletesMax))
      const sentAt = this.#context.clock.monotonic()
      const followsPage = this.#afterPage.delete(group)
      const result = await this.#mutate(group, { type: 'restore', followsPage, records })
      this.#adaptDeletes(records, this.#context.clock.monotonic() - sentAt)
      if (result.type === 'absent') {
        const message =
          `${groupName(group)} has dropped a partly restored collection, because the restore ` +
          `stalled for ${BACKUP_LEASE_MS / 60_000} minutes`
        throw errorOf(failure('unavailable', message))
      }
      if (result.type !== 'counted') throw unexpectedReply(result.type)
      if (buffer.splice(0, result.value).at(-1)?.type === 'page') this.#afterPage.add(group)
    }
  }

  #adaptDeletes(records: readonly BackupRecord[], tookMs: number): void {
    const deletes = records.filter(({ type }) => type === 'delete').length
    this.#fastestMs = Math.min(this.#fastestMs, tookMs)
    if (tookMs <= this.#fastestMs + SLOW_COMMAND_MS)
      this.#deletesMax = Math.max(this.#deletesMax, 2 * deletes)
    else if (deletes > 0) this.#deletesMax = Math.max(DELETES_MIN, deletes / 2)
  }

  #mutate(group: GroupId, operation: BackupOperation): Promise<KeyResult> {
    return mutate({ ...this.#target, context: this.#context }, { group, operation })
  }
}

/** Returns how many records, from the start of `records`, fit into one command. */
function commandLength(records: readonly BackupRecord[], deletesMax: number): number {
  let [count, bytes, deletes] = [0, 0, 0]
  for (const record of records) {
    bytes += recordSize(record)
    if (++count === BACKUP_BATCH_MAX || bytes >= COMMAND_BYTES) break
    if (record.type === 'delete' && ++deletes >= deletesMax) break
  }
  return count
}

async function forEachConcurrently<T>(items: readonly T[], run: (item: T) => Promise<void>) {
  for await (const _ of mapConcurrently(items, COMMANDS_IN_FLIGHT_MAX, run));
}
