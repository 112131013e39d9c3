import { errorOf, failure } from '../../base/protocol/errors.ts'
import { MOMENT_DROPPED } from '../../base/protocol/moment.ts'
import { isSealedEpoch, type Promotion } from '../../base/protocol/seal.ts'
import { CURSOR_KEY, isIncomplete } from '../../base/protocol/standby.ts'
import { hasCode } from '../../client/promises.ts'
import { type Cluster, call, infoOf, partitionsOf, refusal } from '../moments/cluster.ts'
import { withData } from '../moments/moment-data.ts'
import { hasLostPartitions } from '../moments/read-seal.ts'
import { type ClusterRole, readRole, unsealAll, wasRecovered } from '../moments/seals.ts'
import { align, type OnProgress } from './align.ts'
import { changedKeys } from './changed-keys.ts'
import { CursorMoved, counterAbove, newCursor, Standby } from './standby.ts'
import { fenceUsers } from './users.ts'

export interface PromoteOptions {
  /** Reports the return of an incomplete standby to its last whole moment. */
  readonly onProgress?: OnProgress
  /** Promotes only the standby with this seal, and not a later one. */
  readonly epoch?: number
  /** Also promotes a standby that a recovery has left with a part of the data. */
  readonly force?: boolean
}

export interface Promoted {
  /** The moment of the source that the cluster has. Undefined if it has only its own data. */
  readonly promotion: Promotion | undefined
  /** The date of that moment, if this call has found the cursor. */
  readonly time: number | undefined
  /** False if an earlier call had done all the work. */
  readonly wasStandby: boolean
}

/** Stops all copiers, and opens the standby for writes. It can be repeated. */
export async function promote(target: Cluster, options: PromoteOptions = {}): Promise<Promoted> {
  const { epoch = (await readRole(target)).epoch } = options
  if (epoch === 0) throw refusal('this cluster is not a standby')
  for (;;) {
    const role = await readRole(target)
    if (role.epoch !== epoch || !isSealedEpoch(epoch)) {
      if (role.cursor && !isSealedEpoch(role.epoch)) await deleteCursor(target, role.revision)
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
  { onProgress, force = false }: PromoteOptions
): Promise<Promoted> {
  const cursor = role.cursor ?? { ...newCursor(target, role.epoch, infoOf(target)), pieces: 0 }
  const standby = new Standby(target, cursor, role.revision)
  const loss = await lossOf(target, role)
  if (loss !== undefined && !force) {
    throw refusal(
      `the standby ${loss}, so it has only a part of the data; form a new standby, restore a ` +
        'backup, or add --force to promote that part'
    )
  }
  if (loss !== undefined) await dropMoment(standby)
  else if (isIncomplete(cursor)) await returnToWhole(standby, onProgress)
  else await standby.update({ phase: 'promoting' })
  await fenceUsers(target)
  const { source, stamp, time } = standby.cursor
  const promotion =
    stamp === 0 ? undefined : { source, stamp, counter: counterAbove(standby, cursor) }
  await open(standby, promotion)
  return { promotion, time, wasStandby: true }
}

/** Why a recovered standby has no whole moment. A recovery may also have lost the cursor. */
async function lossOf(cluster: Cluster, { cursor }: ClusterRole): Promise<string | undefined> {
  if (cursor && !wasRecovered(cluster, cursor)) return undefined
  if (await hasLostPartitions(cluster, partitionsOf(cluster)))
    return 'was recovered without some of its partitions'
  return cursor && isIncomplete(cursor) ? 'was incomplete when it was recovered' : undefined
}

/** Without a moment, the old source cannot rejoin, which would overwrite its complete data. */
async function dropMoment(standby: Standby): Promise<void> {
  const { cursor } = standby
  if (cursor.phase !== 'promoting') await standby.raiseCounters(counterAbove(standby, cursor))
  await standby.update({ phase: 'promoting', stamp: 0, time: 0, pieces: 0 })
}

/** The moment is opened first, so that a refusal leaves the copiers running. */
async function returnToWhole(standby: Standby, onProgress: OnProgress): Promise<void> {
  const { cluster, cursor } = standby
  if (cursor.wholeAt === 0 && cursor.stamp === 0)
    throw refusal('the first copy is unfinished, so the standby has only a part of the data')
  try {
    if (cursor.wholeAt === 0) throw errorOf(failure('compacted', MOMENT_DROPPED))
    await withData(cluster, cursor.wholeAt, async (whole) => {
      await standby.update({ phase: 'promoting' })
      const selection = await changedKeys(cluster, cursor.wholeAt)
      await align(standby, cursor, whole.select(selection), onProgress)
    })
  } catch (error) {
    if (!hasCode(error, 'compacted')) throw error
    // An earlier attempt may have stopped the copiers, which alone can complete the standby now.
    if (standby.cursor.phase === 'promoting') await standby.update({ phase: 'following' })
    throw refusal(
      'the standby is incomplete, and its history no longer has its last whole moment; let ' +
        '"keymesh standby follow" complete it, or restore a backup'
    )
  }
}

async function open(
  { cluster, cursor, revision }: Standby,
  promotion: Promotion | undefined
): Promise<void> {
  await unsealAll(cluster, { epoch: cursor.epoch, promotion })
  await deleteCursor(cluster, revision)
}

async function deleteCursor(cluster: Cluster, ifRevision: number): Promise<void> {
  await call<'mutate'>(cluster, {
    kind: 'mutate',
    operation: { type: 'delete', key: CURSOR_KEY, ifRevision }
  })
}
