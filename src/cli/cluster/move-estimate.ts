import { sum } from '../../base/platform/sum.ts'
import { groupsByLog, placementOf } from '../../base/protocol/cluster/log-placement.ts'
import type { PlacementStatus } from '../../base/protocol/cluster/operation.ts'
import type { ClusterView } from '../../base/protocol/cluster/view.ts'
import {
  type GroupId,
  type NodeId,
  partitionOfGroup,
  SYSTEM_GROUP
} from '../../base/protocol/ids.ts'
import { copiedBytesOf } from '../../core/replication/space/footprints.ts'

const ESTIMATE_AFTER_MS = 5_000
/** The share of the work that must be done first, if it is measured in bytes or else in moves. */
const EVIDENCE = { bytes: 0.05, moves: 0.25 }
/** With less data per partition, the time goes to the steps of a move rather than to copying. */
const COPY_BYTES_MIN = 64 * 1024

interface Copy {
  readonly bytes: number
  /** How much of it each running transfer has sent, from 0 to 1, by receiver. */
  readonly shares: ReadonlyMap<NodeId, number>
}

interface Move {
  /** The size of the partition, once that is known. */
  bytes: number | undefined
  /** How much of it each receiver has, from 0 to 1. */
  readonly shares: Map<NodeId, number>
}

export interface Estimate {
  /** The finished share of all bytes; absent unless the leaders report the sizes. */
  readonly copiedShare?: number
  /** The size of all copies. Present with `copiedShare`. */
  readonly bytes?: number
  /** Absent until enough work has been seen to finish. */
  readonly remainingMs?: number
}

/** Follows the moves of partitions, and extrapolates from their progress so far. */
export class MoveEstimate {
  /** Every partition that has had to move. */
  readonly #moves = new Map<GroupId, Move>()
  /** The partitions that have waited to move, and that no leader has reported as moving since. */
  readonly #unreported = new Set<GroupId>()
  /** The first progress. The time before it went to planning and to splitting logs. */
  #first: { readonly at: number; readonly share: number; readonly unit: string } | undefined
  #last = { at: 0, share: 0 }

  /** Call it with each status. */
  update(placement: PlacementStatus, now: number): Estimate {
    const pending = this.#pendingIn(placement)
    for (const group of pending)
      if (!this.#moves.has(group)) this.#moves.set(group, { bytes: undefined, shares: new Map() })
    this.#follow(placement)
    const { copiedShare, bytes = 0 } = this.#progress(pending)
    const share = copiedShare ?? 1 - pending.size / Math.max(1, this.#moves.size)
    const remainingMs = this.#remainingMs(share, copiedShare === undefined ? 'moves' : 'bytes', now)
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

  /** A partition may go to several nodes, at once or one after the other. Each is a copy. */
  #follow({ view, waiting, isSettled, isConfirmed }: PlacementStatus): void {
    const reported = copiesIn(view)
    const running = new Map(view.moving.map(({ group, members }) => [group, members]))
    const planned = new Map(waiting.map(({ group, nodes }) => [group, nodes]))
    for (const [group, move] of this.#moves) {
      const { shares } = move
      const copy = reported.get(group)
      move.bytes = copy?.bytes ?? move.bytes
      const placed = placementOf(view.map, group)?.members ?? []
      const wanted = [...placed.map(({ node }) => node), ...(planned.get(group) ?? [])]
      const isReported = running.has(group) || isSettled || isConfirmed
      for (const [node, share] of shares)
        if (share < 1 && !wanted.includes(node)) shares.delete(node)
      for (const node of wanted) {
        const member = (running.get(group) ?? placed).find((one) => one.node === node)
        // A snapshot that has arrived is no longer reported, while its move goes on.
        const sent = member && copy?.shares.get(node)
        if (!member?.voter) shares.set(node, sent ?? shares.get(node) ?? 0)
        else if (isReported && shares.has(node)) shares.set(node, 1)
      }
    }
  }

  #progress(pending: ReadonlySet<GroupId>): Estimate {
    let [total, copied] = [0, 0]
    for (const [group, { bytes, shares }] of this.#moves) {
      if (bytes === undefined && pending.has(group)) return {}
      total += (bytes ?? 0) * shares.size
      copied += (bytes ?? 0) * sum([...shares.values()])
    }
    const isLarge = total > COPY_BYTES_MIN * this.#moves.size
    return isLarge ? { copiedShare: copied / total, bytes: total } : {}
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
  const all = [...(reports?.values() ?? [])]
  const footprints = all.flatMap(({ space }) => space?.footprints ?? [])
  const transfers = Map.groupBy(
    all.flatMap(({ snapshots = [] }) => snapshots),
    ({ log }) => log
  )
  const logs = groupsByLog(map)
  return new Map(
    footprints.flatMap(({ log, dataBytes, historyDiskBytes, copiedBytes }) => {
      const groups = (logs.get(log) ?? []).toSorted((a, b) => a - b)
      const sizes = groups.map((group) => map.balance?.bytes?.[partitionOfGroup(group)] || 1)
      const [bytes, total] = [dataBytes + historyDiskBytes, sum(sizes)]
      const parts = sizes.map((size) => (bytes * size) / total)
      const running = transfers.get(log) ?? []
      // The leader's figure is that of the slowest transfer, but needs no sizes in the map.
      const usesSizes = total > groups.length || running.length > 1
      const shares = new Map(
        running.map(({ node, progress }) => {
          const copied = progress && usesSizes ? copiedBytesOf(parts, progress) : copiedBytes
          return [node, copied / Math.max(1, bytes)]
        })
      )
      return groups.map((group, i) => [group, { bytes: parts[i] as number, shares }])
    })
  )
}
