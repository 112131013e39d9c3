import { headOfBlock } from '../../../base/protocol/history/block.ts'
import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import { VALUE_BYTES_MAX } from '../../../base/protocol/limits.ts'
import {
  bytesOfChange,
  type GroupPosition,
  type WatchedChange,
  type WatchPage,
  type WatchQuery,
  type WatchVerdict
} from '../../../base/protocol/reads/watch.ts'
import type { PartitionHistory } from '../../state/history/partition-history.ts'
import { resultUnlessDamaged } from '../../state/rows/damage.ts'
import type { Replica } from '../replica.ts'
import type { ReplyDeps } from './watch-reply.ts'

/** The bytes are only copied, so a reply may be larger than one with decoded changes. */
const REPLY_BYTES_MAX = 1024 * 1024
const NO_KEY = new Uint8Array(0)

/** Answers a HistoryQuery with `blocks`. */
export function readBlockPages(query: WatchQuery, deps: ReplyDeps): readonly WatchPage[] {
  const isBehind = ({ group, after }: GroupPosition): boolean => {
    const source = deps.sourceOf(group)
    return typeof source !== 'string' && after < source.replica.state.history.recordedBytes
  }
  let bytesLeft = Math.min(query.bytesMax, REPLY_BYTES_MAX)
  const share = bytesLeft / Math.max(1, query.positions.filter(isBehind).length)
  const since = query.history?.since ?? 0
  const read = (start: GroupPosition): WatchPage | WatchVerdict => {
    const source = deps.sourceOf(start.group)
    if (typeof source === 'string') return source
    const { replica } = source
    const page = resultUnlessDamaged(() =>
      readPage(replica, start, since, Math.min(share, bytesLeft))
    )
    // A replica that stays in service will not repair the block.
    return page ?? (replica.hasState ? 'compacted' : 'elsewhere')
  }
  return query.positions.map((start) => {
    const page = read(start)
    if (typeof page === 'string')
      return { group: start.group, verdict: page, upTo: start.after, applied: 0, changes: [] }
    const bytes = page.changes.reduce((sum, piece) => sum + bytesOfChange(piece), 0)
    bytesLeft -= bytes
    deps.counts.blockBytes += bytes
    return page
  })
}

/** The closed stamp is read in the same turn as the blocks, or it could overtake a change. */
function readPage(
  replica: Replica,
  start: GroupPosition,
  since: Stamp,
  bytesMax: number
): WatchPage | 'compacted' {
  const { history } = replica.state
  let block = firstBlockOf(history, start, since)
  if (block === undefined) return 'compacted'
  const changes: WatchedChange[] = []
  const first = Math.max(start.after, history.startOf(block).offset)
  let upTo = first
  for (; block < history.endBlock && upTo - first < bytesMax; block++) {
    const row = history.rowOf(block)
    const head = headOfBlock(row)
    for (let at = upTo - head.start.offset; at < row.length; at += VALUE_BYTES_MAX) {
      const value = row.subarray(at, at + VALUE_BYTES_MAX)
      upTo += value.length
      changes.push({ position: upTo, ordinal: 0, key: NO_KEY, revision: at, value, expired: false })
    }
  }
  const isAtEnd = block === history.endBlock
  const progress = {
    // This tells the reader when it needs the next block, which may be large.
    closed: isAtEnd ? replica.closedStamp : history.closedBefore(block),
    latest: history.latestStamp,
    nextBlock: isAtEnd ? 0 : block,
    leader: replica.isLeader ? '' : (replica.leaderNode ?? '')
  }
  return { group: start.group, verdict: 'ok', upTo, applied: 0, changes, history: progress }
}

/** Returns undefined if the history lacks a change that the reader needs. */
function firstBlockOf(
  history: PartitionHistory,
  { after, block = 0 }: GroupPosition,
  since: Stamp
): number | undefined {
  const { firstBlock, openBlock } = history
  if (!history.isRecording) return undefined
  // The offsets have no gap where the history was off, so only the stamp can vouch for its start.
  if (after <= history.startOf(firstBlock).offset)
    return since < history.oldestStamp
      ? undefined
      : Math.min(history.blockAfterStamp(since), openBlock)
  const isNamed =
    block > firstBlock && block <= openBlock && history.startOf(block).offset === after
  return isNamed ? block : history.findBlock(({ offset }) => offset > after)
}
