import { sum } from '../../base/platform/sum.ts'
import type { PlacementStatus } from '../../base/protocol/cluster-operation.ts'
import type { ClusterView } from '../../base/protocol/cluster-view.ts'
import { type GroupId, partitionOfGroup, SYSTEM_GROUP } from '../../base/protocol/ids.ts'
import { groupsByLog } from '../../base/protocol/log-placement.ts'

const ESTIMATE_AFTER_MS = 5_000
/** The share of the work that must be done first, if it is measured in bytes or else in moves. */
const EVIDENCE = { bytes: 0.05, moves: 0.25 }
/** With less data per partition, the time goes to the steps of a move rather than to copying. */
const COPY_BYTES_MIN = 64 * 1024

interface Copy {
  readonly bytes: number
  readonly copiedBytes: number
}

export interface Estimate {
  /** The finished share of all bytes; absent unless the leaders report the sizes. */
  readonly copiedShare?: number
  /** The size of one replica of all that moves. Present with `copiedShare`. */
  readonly bytes?: number
  /** Absent until enough work has been seen to finish. */
  readonly remainingMs?: number
}

/** Follows the moves of partitions, and extrapolates from their progress so far. */
export class MoveEstimate {
  /** Every partition that has had to move, with its size once that is known. */
  readonly #copies = new Map<GroupId, Copy | undefined>()
  /** The partitions that have waited to move, and that no leader has reported as moving since. */
  readonly #unreported = new Set<GroupId>()
  /** The first progress. The time before it went to planning and to splitting logs. */
  #first: { readonly at: number; readonly share: number; readonly unit: string } | undefined
  #last = { at: 0, share: 0 }

  /** Call it with each status. */
  update(placement: PlacementStatus, now: number): Estimate {
    const { view } = placement
    const pending = this.#pendingIn(placement)
    const reported = copiesIn(view)
    for (const group of pending) {
      const [known, latest] = [this.#copies.get(group), reported.get(group)]
      // A snapshot that has arrived is no longer reported, while its move goes on.
      this.#copies.set(
        group,
        latest?.copiedBytes || !known?.copiedBytes ? (latest ?? known) : known
      )
    }
    const copiedShare = this.#copiedShare(pending)
    const share = copiedShare ?? 1 - pending.size / Math.max(1, this.#copies.size)
    const remainingMs = this.#remainingMs(share, copiedShare === undefined ? 'moves' : 'bytes', now)
    const bytes = sum(Array.from(this.#copies.values(), (copy) => copy?.bytes ?? 0))
    return {
      ...(copiedShare !== undefined && { copiedShare, bytes }),
      ...(remainingMs !== undefined && pending.size > 0 && { remainingMs })
    }
  }

  /** A move that has just begun is in neither list until its leader reports on the new map. */
  #pendingIn({ view, waiting, isSettled, isConfirmed }: PlacementStatus): ReadonlySet<GroupId> {
    const moving = view.moving.map(({ group }) => group)
    if (isSettled || isConfirmed) this.#unreported.clear()
    for (const group of moving) this.#unreported.delete(group)
    for (const { group } of waiting) this.#unreported.add(group)
    const pending = new Set([...moving, ...this.#unreported])
    // The system group is tiny, so its move says nothing about the others.
    pending.delete(SYSTEM_GROUP)
    return pending
  }

  #copiedShare(pending: ReadonlySet<GroupId>): number | undefined {
    let [total, copied] = [0, 0]
    for (const [group, copy] of this.#copies) {
      if (copy === undefined && pending.has(group)) return undefined
      total += copy?.bytes ?? 0
      copied += (pending.has(group) ? copy?.copiedBytes : copy?.bytes) ?? 0
    }
    return total > COPY_BYTES_MIN * this.#copies.size ? copied / total : undefined
  }

  #remainingMs(share: number, unit: keyof typeof EVIDENCE, now: number): number | undefined {
    if (share !== this.#last.share) this.#last = { at: now, share }
    if (this.#first?.unit !== unit || share < this.#first.share) this.#first = undefined
    if (share > 0) this.#first ??= { at: now, share, unit }
    if (this.#first === undefined || share >= 1) return undefined
    const [doneShare, tookMs] = [share - this.#first.share, this.#last.at - this.#first.at]
    if (doneShare < EVIDENCE[unit] || tookMs < ESTIMATE_AFTER_MS) return undefined
    // Moves finish in batches, so time passes without visible progress.
    const remainingMs = ((1 - share) * tookMs) / doneShare - (now - this.#last.at)
    return remainingMs > 0 ? remainingMs : undefined
  }
}

/** Gives each partition its part of its log, which stays right when that log is split. */
function copiesIn({ map, reports }: ClusterView): ReadonlyMap<GroupId, Copy> {
  const footprints = [...(reports?.values() ?? [])].flatMap(({ space }) => space?.footprints ?? [])
  const logs = groupsByLog(map)
  return new Map(
    footprints.flatMap(({ log, dataBytes, historyDiskBytes, copiedBytes }) => {
      const groups = logs.get(log) ?? []
      const sizes = groups.map((group) => map.balance?.bytes?.[partitionOfGroup(group)] || 1)
      const total = sum(sizes)
      return groups.map((group, i) => {
        const partOf = (bytes: number): number => (bytes * (sizes[i] as number)) / total
        return [
          group,
          { bytes: partOf(dataBytes + historyDiskBytes), copiedBytes: partOf(copiedBytes) }
        ]
      })
    })
  )
}
