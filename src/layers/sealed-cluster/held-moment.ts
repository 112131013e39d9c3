import type { BackupStep } from '../../base/protocol/backup/operation.ts'
import type { StandbyCursor } from '../../base/protocol/backup/standby.ts'
import type { Stamp } from '../../base/protocol/history/stamp.ts'
import type { GroupId } from '../../base/protocol/ids.ts'
import { unexpectedReply } from '../../client/calls/promises.ts'
import type { Moment } from '../../client/operations/moments/cut.ts'
import {
  ALL_KEYS,
  type Cluster,
  call,
  closeUpTo,
  cutOfAll,
  inAllGroups,
  mutate,
  recordedPresentOf
} from '../moments/cluster.ts'
import { type ClusterData, dataOf } from '../moments/moment-data.ts'
import { withCuts } from '../moments/open-cuts.ts'

/*
 * Before a standby becomes incomplete, each partition begins a backup that has no lease. So its
 * last whole moment outlasts the copier and the history.
 *
 * The id names the revision of the whole cursor. A copier replaces that cursor with an incomplete
 * one only after all partitions have begun the backup. Until then no key changes, so the cuts are
 * one moment, whichever copiers have taken them. Ids rise with the revision, and a step ends only
 * lower ones, so a late step never ends the moment that is needed.
 */

type Held = Pick<StandbyCursor, 'epoch' | 'wholeRevision' | 'incompletePeriods'>

/** Returns the fields for the incomplete cursor that replaces the one with that revision. */
export async function holdMoment(
  cluster: Cluster,
  { epoch, incompletePeriods }: StandbyCursor,
  wholeRevision: number
): Promise<Partial<StandbyCursor>> {
  const held = { epoch, wholeRevision, incompletePeriods: incompletePeriods + 1 }
  const wholeAt = await wholeMomentOf(cluster)
  await inAllGroups(cluster, async (group) => {
    // This waits for the intents of the last step, whose anchor may have forgotten it by its cut.
    await call<'position'>(cluster, { kind: 'position', group })
    // It is refused only if the cursor has moved, which the caller's next write finds.
    await runStep(cluster, group, 'hold', held)
  })
  return { ...held, wholeAt }
}

/** A stamp between the last write and the next, or 0 if the cluster has no history. */
export async function wholeMomentOf(cluster: Cluster): Promise<Stamp> {
  const stamp = (await recordedPresentOf(cluster)) ?? 0
  if (stamp > 0) await closeUpTo(cluster, stamp)
  return stamp
}

/** Ends the moments from before the cursor with that revision, which must be whole. */
export async function releaseMoments(
  cluster: Cluster,
  epoch: number,
  wholeRevision: number
): Promise<void> {
  const next = { epoch, wholeRevision, incompletePeriods: 0 }
  await inAllGroups(cluster, (group) => runStep(cluster, group, 'release-held', next))
}

/** Undefined if none was held, or damage has ended it. */
export async function heldMomentOf(cluster: Cluster, held: Held): Promise<Moment | undefined> {
  if (held.wholeRevision === undefined) return undefined
  const found = await inAllGroups(cluster, (group) => runStep(cluster, group, 'renew', held))
  if (found.includes(false)) return undefined
  const { clock } = cluster.context
  const sentAt = clock.monotonic()
  const query = { type: 'cut', ...refOf(held) } as const
  const cuts = await inAllGroups(cluster, async (group) => {
    const { reply } = await call<'backup'>(cluster, { kind: 'backup', group, query })
    if (reply.type !== 'cut') throw unexpectedReply(reply.type)
    return reply
  })
  return { ...refOf(held), cuts, roundTripMs: clock.monotonic() - sentAt }
}

/**
 * Reads the standby itself, even if it is incomplete: at a stamp, at a held moment, or else now.
 * Until `work` ends or calls `release`, the cluster saves each row before it changes.
 */
export async function withOwnData<T>(
  cluster: Cluster,
  at: Stamp | Moment | undefined,
  work: (data: ClusterData, release: () => Promise<unknown>) => Promise<T>
): Promise<T> {
  const stamp = at ?? (await recordedPresentOf(cluster))
  return await withCuts(cluster.context, cluster.signal, async (open, release) => {
    const moment = typeof stamp === 'object' ? stamp : await open(cutOfAll(cluster, stamp))
    return await work(await dataOf(cluster, moment), release)
  })
}

/** A copier of 0.4.0 carries an old `wholeRevision` into later periods, which gives another id. */
function refOf({ epoch, wholeRevision = 0, incompletePeriods }: Held) {
  const digits = (value: number, count: number): string => value.toString(16).padStart(count, '0')
  const id = digits(epoch, 8) + digits(wholeRevision, 14) + digits(incompletePeriods, 10)
  return { id, prefix: ALL_KEYS }
}

async function runStep(cluster: Cluster, group: GroupId, step: BackupStep['step'], held: Held) {
  const operation = { type: 'backup', step, pauseMs: 0, ...refOf(held) } as const
  return (await mutate(cluster, { group, operation })).type === 'done'
}
