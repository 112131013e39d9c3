import { isSealedEpoch, type Promotion } from '../../base/protocol/backup/seal.ts'
import {
  CURSOR_KEY,
  GUARD,
  isIncomplete,
  type StandbyCursor
} from '../../base/protocol/backup/standby.ts'
import { hasCode } from '../../client/calls/promises.ts'
import { ignoring } from '../../client/calls/rejections.ts'
import { bytesClient } from '../moments/bytes-client.ts'
import { type Cluster, infoOf, partitionsOf, refusal } from '../moments/cluster.ts'
import { hasLostPartitions } from '../moments/read-seal.ts'
import { type ClusterRole, readRole, unsealAll, wasRecovered } from '../moments/seals.ts'
import { align, type OnProgress } from './align.ts'
import { changedKeys } from './changed-keys.ts'
import { heldMomentOf, withOwnData } from './held-moment.ts'
import { CursorMoved, counterAbove, newCursor, Standby } from './standby.ts'
import { fenceUsers } from './user-fence.ts'

export interface PromoteOptions {
  /** Reports the return of an incomplete standby to its last whole moment. */
  readonly onProgress?: OnProgress
  /** Promotes only the standby with this seal, and not a later one. */
  readonly epoch?: number
  /** Also promotes a standby that has no whole moment. */
  readonly force?: boolean
  /** The source stays in use, so a copier that ends rehearsals may revert this promotion. */
  readonly isRehearsal?: boolean
}

export interface Promoted {
  /** The moment of the source that the cluster has. Undefined if it has only its own data. */
  readonly promotion: Promotion | undefined
  /** The date of that moment, if this call has found the cursor. */
  readonly time: number | undefined
  /** Whether it was opened without a whole moment. `time` is then that of its last one, or 0. */
  readonly isPartial?: boolean
  /** False if an earlier call had done all the work. */
  readonly wasStandby: boolean
}

const NO_MOMENT = 'the standby is incomplete, and no longer has its last whole moment'

/** Stops all copiers, and opens the standby for writes. It can be repeated. */
export async function promote(target: Cluster, options: PromoteOptions = {}): Promise<Promoted> {
  const { epoch = (await readRole(target)).epoch } = options
  if (epoch === 0) throw refusal('this cluster is not a standby')
  for (;;) {
    const role = await readRole(target)
    if (role.epoch !== epoch || !isSealedEpoch(epoch)) {
      if (role.cursor && !isSealedEpoch(role.epoch))
        await endCursor(target, role.cursor, role.revision, options.isRehearsal)
      return { promotion: role.promotion, time: role.cursor?.time, wasStandby: false }
    }
    try {
      return await promoteFrom(target, role, options)
    } catch (error) {
      if (!(error instanceof CursorMoved)) throw error
    }
  }
}

/** Ends a seal behind which nothing was copied. */
export async function reopen(standby: Standby): Promise<void> {
  await standby.update({ phase: 'promoting', pieces: 0 })
  await open(standby, undefined)
}

async function promoteFrom(
  target: Cluster,
  role: ClusterRole,
  { onProgress, force = false, isRehearsal }: PromoteOptions
): Promise<Promoted> {
  // Without a cursor, a rejoin may be saving the unsent changes.
  const cursor = role.cursor ?? {
    ...newCursor(target, role.epoch, infoOf(target)),
    pieces: 0,
    isRejoin: true
  }
  const standby = new Standby(target, cursor, role.revision)
  const loss = cursor.isForced
    ? undefined
    : ((await lossOf(target, role)) ?? (await returnToWhole(standby, onProgress)))
  if (loss !== undefined) {
    if (!force) throw await refuseLoss(standby, loss)
    await standby.update({ phase: 'promoting', stamp: 0, pieces: 0, isForced: true })
  }
  await fenceUsers(target)
  const { source, stamp, time, isForced = false } = standby.cursor
  const counter = await counterAbove(standby, cursor)
  const promotion = stamp === 0 ? undefined : { source, stamp, counter }
  // The old source must not rejoin a part of its data, not even by an earlier promotion.
  const recorded = isForced ? { source: cursor.cluster, stamp, counter } : promotion
  await open(standby, recorded, isRehearsal)
  return { promotion, time, isPartial: isForced, wasStandby: true }
}

async function refuseLoss(standby: Standby, loss: string): Promise<Error> {
  const { cursor } = standby
  // An attempt may have stopped the copiers, which alone can complete the standby now.
  if (cursor.phase === 'promoting' && isIncomplete(cursor))
    await standby.update({ phase: 'following' })
  return refusal(
    `${loss}, so there is only a part of the data; copy the source if that still runs, restore a ` +
      'backup, or add --force to promote that part'
  )
}

/** Why a recovered standby has no whole moment. A recovery may also have lost the cursor. */
async function lossOf(cluster: Cluster, { cursor }: ClusterRole): Promise<string | undefined> {
  if (cursor && !wasRecovered(cluster, cursor)) return undefined
  if (await hasLostPartitions(cluster, partitionsOf(cluster)))
    return 'the standby was recovered without some of its partitions'
  return cursor && isIncomplete(cursor)
    ? 'the standby was incomplete when it was recovered'
    : undefined
}

/** Stops the copiers at the last whole moment. Returns the reason if there is none. */
async function returnToWhole(
  standby: Standby,
  onProgress: OnProgress
): Promise<string | undefined> {
  const { cluster, cursor } = standby
  if (!isIncomplete(cursor)) return void (await standby.update({ phase: 'promoting' }))
  if (cursor.incompletePeriods === 0 && cursor.wholeAt === 0 && cursor.stamp === 0)
    return 'the first copy is unfinished'
  // This comes first, because a copier that completes the standby releases the moment.
  if (cursor.wholeRevision !== undefined) await standby.update({ phase: 'promoting' })
  const held = await heldMomentOf(cluster, cursor)
  if (held === undefined && cursor.wholeAt === 0) return NO_MOMENT
  try {
    await withOwnData(cluster, held ?? cursor.wholeAt, async (whole) => {
      await standby.update({ phase: 'promoting' })
      const changed = await changedKeys(cluster, cursor.wholeAt).catch(ignoring('compacted'))
      await align(standby, cursor, changed ? whole.select(changed) : whole, onProgress)
    })
    return undefined
  } catch (error) {
    if (held || !hasCode(error, 'compacted')) throw error
    return NO_MOMENT
  }
}

async function open(
  { cluster, cursor, revision }: Standby,
  promotion: Promotion | undefined,
  isRehearsal = false
): Promise<void> {
  await unsealAll(cluster, { epoch: cursor.epoch, promotion })
  await endCursor(cluster, cursor, revision, isRehearsal)
}

/** After a whole copy, only a copier that ends rehearsals could revert the promotion. */
async function endCursor(
  { context, timeoutMs, signal }: Cluster,
  { revertsPromotions, isRejoin, stamp }: StandbyCursor,
  revision: number,
  isRehearsal = false
): Promise<void> {
  const needsGuard = (revertsPromotions && !isRehearsal) || (isRejoin && stamp === 0)
  const write = needsGuard ? { put: CURSOR_KEY, value: GUARD } : { delete: CURSOR_KEY }
  await bytesClient(context, timeoutMs).txn(
    { if: [{ key: CURSOR_KEY, revision }], ops: [write] },
    { allowLowDisk: true, signal }
  )
}
