import { spawn } from '../../../../src/base/platform/coroutine.ts'
import { compareBytes, utf8 } from '../../../../src/base/protocol/bytes.ts'
import type { ClusterMap } from '../../../../src/base/protocol/cluster/map.ts'
import type { Failure } from '../../../../src/base/protocol/errors.ts'
import type { Stamp } from '../../../../src/base/protocol/history/stamp.ts'
import { hex, partitionOfGroup } from '../../../../src/base/protocol/ids.ts'
import { HASH_BYTES } from '../../../../src/base/protocol/keys/record.ts'
import type { ScanEntry } from '../../../../src/base/protocol/reads/scan.ts'
import {
  type BackupContext,
  ClusterCut,
  type Moment
} from '../../../../src/client/operations/moments/cut.ts'
import { findMoment } from '../../../../src/client/operations/moments/history-range.ts'
import { formatMomentCursor } from '../../../../src/client/operations/moments/moment-cursor.ts'
import { MomentReader } from '../../../../src/client/operations/moments/moment-reader.ts'
import type { ScanStream } from '../../../../src/client/operations/scans/scan.ts'
import { pageSpan } from '../../../../src/core/state/redis/pages.ts'
import { Violation } from '../../../../src/testing/simulation/violation.ts'
import type { CommittedChange } from '../../../support/simulation/invariants/changes.ts'
import { keyNameOf } from '../../../support/simulation/invariants/transaction-parts.ts'
import { checkEqual, describeVersion, type Reference } from './reference.ts'

interface SnapshotSpec {
  readonly context: BackupContext
  readonly map: ClusterMap
  readonly prefix: string
  /** Undefined for the present. */
  readonly at: Stamp | undefined
  /** How long others may write between the opening and the first read. */
  readonly pauseMs: number
  onEnd(): void
}

/** Outlasts most faults, so that snapshots continue on other leaders. */
const timeoutMs = 15_000
const PAGE_NUMBER_BYTES = 8

/** Opens one snapshot, and compares its keys and Redis pages with the changes up to its stamp. */
export class CheckedSnapshot {
  readonly #reference: Reference
  readonly #spec: SnapshotSpec
  readonly #isCovered: () => boolean
  /** Until it is resolved, the lowest that the snapshot may have. */
  #stamp: Stamp
  #cut: ClusterCut | undefined

  constructor(reference: Reference, spec: SnapshotSpec) {
    this.#reference = reference
    this.#spec = spec
    this.#stamp = spec.at ?? reference.stamps.highest
    this.#isCovered = reference.trackCoverage(() => this.#stamp)
  }

  start(): void {
    const { context, map, at } = this.#spec
    const cursor = at === undefined ? undefined : formatMomentCursor(map, at)
    spawn(findMoment(context, { map, timeoutMs, at: cursor }), (outcome) => {
      if (!outcome.ok) return this.#fail(outcome.failure)
      if (outcome.stamp < this.#stamp)
        throw new Violation(
          `a snapshot at ${outcome.stamp} lacks an earlier commit at ${this.#stamp}`
        )
      this.#stamp = outcome.stamp
      this.#open()
    })
  }

  #open(): void {
    const { context, map, prefix, pauseMs } = this.#spec
    const { partitions } = map.settings
    const options = { partitions, prefix: utf8(prefix), timeoutMs, isSnapshot: true }
    this.#cut = new ClusterCut(context, { ...options, stamp: this.#stamp })
    this.#cut.take((outcome) => {
      if (!outcome.ok) return this.#fail(outcome.failure)
      this.#reference.onShown(this.#stamp)
      context.timers.after(pauseMs, () => this.#checkKeys(outcome.moment))
    })
  }

  #checkKeys(moment: Moment): void {
    const { context, prefix } = this.#spec
    const { changes, compared } = this.#reference
    const hasExpired = ({ group, record }: CommittedChange): boolean =>
      (record?.expiresAt ?? Infinity) <= (moment.cuts[partitionOfGroup(group)]?.time ?? 0)
    const expected = changes
      .keysAt(this.#stamp)
      .filter(
        (one) =>
          one.key.startsWith(prefix) && !hasExpired(one) && !changes.isFlushed(one, this.#stamp)
      )
      .sort((a, b) => (a.key < b.key ? -1 : 1))
    const reader = new MomentReader(context, moment, { timeoutMs, knownUpTo: [] })
    this.#readAll(reader.keys(), [], (entries) => {
      checkEqual(
        `the snapshot at ${this.#stamp}`,
        entries.map((entry) => `${keyNameOf(entry.key)} ${describeVersion(entry)}`),
        expected.map(({ key, record }) => `${key} ${describeVersion(record)}`)
      )
      compared['keys of snapshots'] += entries.length
      this.#checkPages(
        reader,
        expected.filter(({ record }) => record?.attributes?.pageSet)
      )
    })
  }

  #checkPages(reader: MomentReader, [owner, ...others]: readonly CommittedChange[]): void {
    const { changes, compared } = this.#reference
    if (owner === undefined) {
      compared[this.#spec.at === undefined ? 'current snapshots' : 'past snapshots']++
      return this.#end()
    }
    const pageSet = owner.record?.attributes?.pageSet ?? ''
    const { gte, lt } = pageSpan(pageSet)
    const expected = new Map<string, string>()
    for (const { at, record, stamp } of changes.pageWritesOf(owner.group)) {
      if (stamp > this.#stamp || compareBytes(at, gte) < 0 || compareBytes(at, lt) >= 0) continue
      const page = hex(at.subarray(-PAGE_NUMBER_BYTES))
      if (record === undefined) expected.delete(page)
      else expected.set(page, `${page} ${keyNameOf(record.subarray(HASH_BYTES))}`)
    }
    this.#readAll(reader.pages(Buffer.from(owner.key, 'latin1'), pageSet), [], (pages) => {
      const actual = pages.map(({ key, value }) => `${hex(key)} ${keyNameOf(value)}`)
      checkEqual(
        `the collection ${owner.key} at ${this.#stamp}`,
        actual,
        [...expected.values()].sort()
      )
      compared['Redis pages'] += pages.length
      this.#checkPages(reader, others)
    })
  }

  #readAll(
    stream: ScanStream,
    read: readonly ScanEntry[],
    done: (all: readonly ScanEntry[]) => void
  ): void {
    stream.next((batch) => {
      if (!batch.ok) this.#fail(batch.failure)
      else if (batch.entries.length === 0) done(read)
      else this.#readAll(stream, [...read, ...batch.entries], done)
    })
  }

  #fail(failure: Failure): void {
    this.#reference.checkFailure(`the snapshot at ${this.#stamp}`, failure, this.#isCovered())
    this.#end()
  }

  #end(): void {
    if (this.#cut === undefined) this.#spec.onEnd()
    else this.#cut.release(this.#spec.onEnd)
  }
}
