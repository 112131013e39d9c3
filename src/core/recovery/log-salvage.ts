import type { LogId } from '../../base/protocol/ids.ts'
import { knownLosses } from '../integrity/lost-records/losses.ts'
import type { DamageMarks } from '../mesh/identity/identity.ts'
import { decodeConfiguration } from '../raft/codec.ts'
import type { Loss } from '../raft/types.ts'
import { storedMeta } from '../replication/stored-states.ts'
import { logPositionOf } from '../state/saved-state/meta.ts'
import { coverHoles, entriesForHole, fillHole, holeQueries } from '../storage/log/holes.ts'
import type { NodeLog } from '../storage/log/log.ts'
import type { WriteBackCache } from '../storage/write-back-cache.ts'

interface DiskLog {
  readonly log: NodeLog
  readonly cache: WriteBackCache
  readonly identity: DamageMarks
}

interface DamagedLog {
  readonly log: NodeLog
  readonly group: LogId
  readonly loss: Loss | undefined
}

/**
 * Closes the holes in the logs of the surviving disks, with entries from the other disks or with
 * their own stored states. It changes the logs only in memory.
 */
export function salvageLogs(disks: readonly DiskLog[]): void {
  const holed = disks.flatMap((disk) =>
    disk.log
      .groups()
      .filter(({ group }) => disk.log.layoutOf(group)?.holes().length)
      .map(({ group }) => ({ ...disk, group }))
  )
  // Fetch entries first. Covering a hole with a state drops entries that another disk may need.
  for (const { log, group, cache, identity } of holed) {
    const others = disks.map((disk) => disk.log).filter((other) => isPeer(log, other, group))
    const flushed = flushedState(cache, group)?.index ?? 0
    const loss = knownLosses(identity, log).get(group)
    while (others.some((other) => fillFrom(other, { log, group, loss }, flushed)));
  }
  for (const { log, group, cache } of holed) {
    const state = flushedState(cache, group)
    if (state !== undefined) coverHoles(log, group, state)
  }
}

function flushedState(cache: WriteBackCache, group: LogId) {
  const meta = cache.isStored(group) ? storedMeta(cache, group) : undefined
  if (meta === undefined || meta.role === 'guest') return undefined
  return { ...logPositionOf(meta), configuration: decodeConfiguration(meta.configuration) }
}

/**
 * Whether both disks have replicas of the same log. Log ids are reused after a merge, but replica
 * ids never are, so it compares those.
 */
function isPeer(log: NodeLog, other: NodeLog, group: LogId): boolean {
  const replica = other.layoutOf(group)?.replica
  if (other === log || replica === undefined) return false
  const lists = (one: NodeLog, id: number): boolean => {
    const { snapshot, configurations } = one.group(group).start
    return [snapshot.configuration, ...configurations.map(([, later]) => later)].some(
      ({ members }) => members.some((member) => member.replica === id)
    )
  }
  return lists(log, replica) || lists(other, log.group(group).replica)
}

/** The entry at `flushed` is fetched too, because it shows that the log matches the state. */
function fillFrom(source: NodeLog, { log, group, loss }: DamagedLog, flushed: number): boolean {
  const layout = log.layoutOf(group)
  return (layout === undefined ? [] : holeQueries(layout, loss)).some((hole) => {
    const query = { ...hole, from: Math.max(hole.from, flushed) }
    return fillHole(log, group, entriesForHole(source, group, query))
  })
}
