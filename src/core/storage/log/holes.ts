import type { LogId } from '../../../base/protocol/ids.ts'
import type { Entry, Index, Loss, SnapshotMetadata, Term } from '../../raft/types.ts'
import type { GroupLayout, NodeLog } from './log.ts'
import type { IndexRange } from './log-index.ts'

/*
 * Damage can leave holes in the entries of a group. Entries that the stored state has applied are
 * no longer needed. The others are fetched from the log of any other replica, whether that leads or
 * not.
 *
 * Both rely on log matching (Raft paper, 5.3): all entries of a term come from one leader's log, so
 * two logs that have entries of the same term are equal up to the earlier of these entries.
 */

/** These two bound one reply with missing entries, and the record that stores it. */
const FILL_BYTES_MAX = 1024 * 1024
const FILL_ENTRIES_MAX = 4096
export const ANCHORS_MAX = 64

/** The last entry that a log has of one term. */
export type Anchor = readonly [index: Index, term: Term]

export interface HoleQuery extends IndexRange {
  /** Entries that identify the log: those after the hole, or else the last one in it. */
  readonly anchors: readonly Anchor[]
}

/**
 * Compacts the log up to the stored state, if that drops a hole and the entries after the hole do
 * not contradict that state. If they begin in the state's term, they continue it.
 *
 * Entries of a later term are kept too, because they may be committed. They fail to continue the
 * state only if their leader lacked its last entry, which was then committed in a still later term
 * (paper 5.4.3). A majority has an entry of that term, so these entries can neither win an election
 * nor match the log of a later leader, which replaces them.
 */
export function coverHoles(log: NodeLog, group: LogId, state: SnapshotMetadata, loss?: Loss): void {
  const layout = log.layoutOf(group)
  const hole = layout?.holes().findLast(({ from }) => from <= state.index)
  if (layout === undefined || hole === undefined) return
  // The rest of a hole at the end must remain in the log, so that it can be fetched.
  const isInLastHole = hole.to > layout.last && state.index < layout.last
  if (isInLastHole && endsInTerm(layout, loss, state.term)) return log.compact(group, state)
  const nextTerm = layout.termAt(Math.max(state.index, hole.to)) ?? 0
  const follows = state.index < hole.to && nextTerm > state.term
  if (nextTerm === state.term || follows) log.compact(group, state)
}

/** Whether all lost entries after one of `term` had that term, because `loss` allows no higher. */
const endsInTerm = ({ last }: GroupLayout, loss: Loss | undefined, term: Term): boolean =>
  loss?.lastIndex === last && loss.lastTerm === term

/**
 * The queries for the holes of a log. A hole at the end gets one only if its term is certain.
 * Otherwise Raft replaces its entries, or finds that they were never committed.
 */
export function holeQueries(layout: GroupLayout, loss: Loss | undefined): readonly HoleQuery[] {
  return layout.holes().flatMap((hole): HoleQuery[] => {
    if (hole.to > layout.last) {
      const term = layout.termAt(hole.from - 1) ?? 0
      return endsInTerm(layout, loss, term) ? [{ ...hole, anchors: [[layout.last, term]] }] : []
    }
    const anchors = anchorsOf(layout).filter(([index]) => index >= hole.to)
    return anchors.length === 0 ? [] : [{ ...hole, anchors: anchors.slice(0, ANCHORS_MAX) }]
  })
}

function anchorsOf(layout: GroupLayout): readonly Anchor[] {
  const runs = layout.termRuns()
  return runs.flatMap(([, term], i): Anchor[] => {
    const index = layout.presentUpTo((runs[i + 1]?.[0] ?? layout.last + 1) - 1)
    return layout.termAt(index) === term ? [[index, term]] : []
  })
}

/** Returns the first consecutive entries of the hole that this log provably shares, if any. */
export function entriesForHole(log: NodeLog, group: LogId, query: HoleQuery): readonly Entry[] {
  const layout = log.layoutOf(group)
  if (layout === undefined) return []
  let shared = 0
  for (const [index, term] of anchorsOf(layout)) {
    const [theirs] = query.anchors.find((anchor) => anchor[1] === term) ?? [0]
    shared = Math.max(shared, Math.min(index, theirs))
  }
  let from = Math.max(query.from, layout.snapshot.index + 1)
  const hole = layout.holes().find(({ to }) => to > from)
  if (hole !== undefined && hole.from <= from) from = hole.to
  const end = layout.holes().find(({ to }) => to > from)?.from ?? layout.last + 1
  const to = Math.min(query.to, shared + 1, end, from + FILL_ENTRIES_MAX)
  return from < to ? log.entries(group, from, to, FILL_BYTES_MAX) : []
}

/** Stores those of the consecutive `entries` that are still missing. Returns whether any was. */
export function fillHole(log: NodeLog, group: LogId, entries: readonly Entry[]): boolean {
  const layout = log.layoutOf(group)
  const lies = ({ index }: Entry, { from, to }: IndexRange): boolean => from <= index && index < to
  const hole = layout?.holes().find((one) => entries.some((entry) => lies(entry, one)))
  if (layout === undefined || hole === undefined) return false
  const lowest = layout.termAt(hole.from - 1) ?? 0
  const highest = layout.termAt(hole.to) ?? lowest
  const missing = entries.filter((entry) => lies(entry, hole))
  if (missing.some(({ term }) => term < lowest || term > highest)) return false
  log.fill(group, missing)
  return true
}
