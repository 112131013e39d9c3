import { sum } from '../../../base/platform/sum.ts'
import {
  type Attributed,
  addAttributed,
  type Cause,
  mainCauseOf,
  NOTHING
} from '../../../base/protocol/inspection/causes.ts'
import { WORK } from '../../../core/server/recording/partition-work.ts'
import type { PartitionReport } from '../queries.ts'

/** Less work stems from so few samples that any key could seem to be its cause. */
const ATTRIBUTED_WORK_MIN = 6 * WORK.write

export interface PartitionUsage<Name = string> {
  readonly partition: number
  /** Null if its leader did not answer. */
  readonly bytes: number | null
  readonly keys: number | null
  /** Its part of the cluster's work in the last ten minutes. */
  readonly workShare: number
  readonly sizeCause?: { readonly kind: Cause['kind']; readonly name: Name }
  readonly workCause?: { readonly kind: Cause['kind']; readonly name: Name }
}

/** Those with the largest part of the bytes or of the work come first. */
export function mergePartitions(reports: readonly PartitionReport[]): readonly PartitionUsage[] {
  const allWork = sum(reports.map(({ work }) => work?.amount ?? 0))
  const byPartition = Map.groupBy(reports, ({ partition }) => partition)
  const rows = Array.from(byPartition, ([partition, own]): PartitionUsage => {
    const { bytes = null, keys = null, cause } = own.find(({ size }) => size)?.size ?? {}
    const work = own
      .flatMap((report) => report.work ?? [])
      .reduce<Attributed>(addAttributed, NOTHING)
    const workCause = work.amount >= ATTRIBUTED_WORK_MIN ? mainCauseOf(work) : undefined
    const causes = { ...(cause && { sizeCause: cause }), ...(workCause && { workCause }) }
    const workShare = allWork < ATTRIBUTED_WORK_MIN ? 0 : work.amount / allWork
    return { partition, bytes, keys, workShare, ...causes }
  })
  const allBytes = sum(rows.map(({ bytes }) => bytes ?? 0)) || 1
  const rankOf = (row: PartitionUsage): number =>
    Math.max((row.bytes ?? 0) / allBytes, row.workShare)
  return rows
    .filter((row) => rankOf(row) > 0)
    .sort((a, b) => rankOf(b) - rankOf(a) || a.partition - b.partition)
}

export function withCauseNames<Name>(
  { sizeCause, workCause, ...row }: PartitionUsage,
  format: (name: string) => Name
): PartitionUsage<Name> {
  return {
    ...row,
    ...(sizeCause && { sizeCause: { ...sizeCause, name: format(sizeCause.name) } }),
    ...(workCause && { workCause: { ...workCause, name: format(workCause.name) } })
  }
}
