import { spanOfPrefix } from '../../base/protocol/reads/scan.ts'
import { settingOf } from '../../base/protocol/settings/values.ts'
import { hasCode, toPromise } from '../../client/calls/promises.ts'
import {
  changeCluster,
  type PlacementStatusOutcome
} from '../../client/operations/cluster/cluster-admin.ts'
import {
  ALL_KEYS,
  type Cluster,
  fullMapOf,
  inAllGroups,
  infoOf,
  refusal,
  type SourceInfo,
  storedKeys
} from '../moments/cluster.ts'
import { kindOf } from '../moments/record-kinds.ts'
import {
  type ClusterRole,
  readRole,
  sealAll,
  sealedEpochOf,
  wasRecovered
} from '../moments/seals.ts'
import { reopen } from './promote.ts'
import { CursorMoved, newCursor, Standby, type StandbyOptions } from './standby.ts'

export interface BeginOptions extends StandbyOptions {
  /** Is asked only for a new standby. See `StandbyCursor`. */
  readonly ownUsers?: () => Promise<readonly string[]>
}

const HISTORY_MS = 24 * 3_600_000
const NOT_EMPTY =
  'the target has keys of its own, and a copy must begin in an empty cluster. Back them up ' +
  'before you delete them: a source that was recovered or restored may lack some'

/** Seals an empty cluster, or continues with a standby of that source. Refuses any other. */
export async function beginStandby(
  target: Cluster,
  source: SourceInfo,
  options: BeginOptions = {}
): Promise<Standby> {
  const role = await readRole(target)
  checkPair(target, source, role)
  if (role.cursor !== undefined) return new Standby(target, role.cursor, role.revision, options)
  try {
    return await sealEmpty(target, role, source, options)
  } catch (error) {
    if (!hasCode(error, 'conflict')) throw error
    // Another copier may have filled the target meanwhile, and it may even be promoted by now.
    const { cursor, promotion } = await readRole(target)
    throw cursor || (promotion && promotion.stamp !== role.promotion?.stamp)
      ? new CursorMoved()
      : error
  }
}

async function sealEmpty(
  target: Cluster,
  role: ClusterRole,
  source: SourceInfo,
  options: BeginOptions
): Promise<Standby> {
  if (!(await isEmpty(target))) throw refusal(NOT_EMPTY)
  const ownUsers = (await options.ownUsers?.()) ?? []
  const epoch = sealedEpochOf(role)
  await sealAll(target, epoch)
  const standby = new Standby(target, newCursor(target, epoch, source), role.revision, options)
  if (!(await isEmpty(target))) {
    await reopen(standby)
    throw refusal(NOT_EMPTY)
  }
  await standby.update({ ownUsers })
  return standby
}

/** Throws unless the target may follow the source, provided that it has no other data. */
export function checkPair(target: Cluster, source: SourceInfo, { cursor }: ClusterRole): void {
  const { id, partitions } = infoOf(target)
  if (id === source.id) throw refusal(`the source and the target are the same cluster, ${id}`)
  if (cursor?.phase === 'promoting')
    throw refusal(
      'the target is being promoted; if that was interrupted, repeat "keymesh standby promote"'
    )
  if (cursor !== undefined && wasRecovered(target, cursor)) {
    throw refusal(
      'the standby was recovered, so it may lack changes before its cursor. Promote it, or form ' +
        'a new one'
    )
  }
  if (cursor !== undefined && cursor.source !== source.id) {
    throw refusal(
      `the standby follows cluster ${cursor.source}, but the source is cluster ${source.id}: it ` +
        'is another one, or was replaced or recovered. Promote the standby, or form a new one'
    )
  }
  if (cursor?.phase === 'handing-over')
    throw refusal(
      'the target is the source of an unfinished switch; repeat "keymesh standby switch"'
    )
  if (partitions < source.partitions)
    throw refusal(
      `the target has fewer partitions (${partitions}) than the source (${source.partitions})`
    )
}

/** A standby needs a history to return to its last whole moment quickly, and to become a source. */
export async function ensureHistory(target: Cluster): Promise<void> {
  const { context, timeoutMs, signal } = target
  if (settingOf(await fullMapOf(target), 'historyMs') > 0) return
  const change = { type: 'set', settings: { historyMs: HISTORY_MS } } as const
  await toPromise<PlacementStatusOutcome>(signal, (done) =>
    changeCluster(context, change, { timeoutMs }, done)
  )
}

export async function isEmpty(cluster: Cluster): Promise<boolean> {
  const hasKeys = await inAllGroups(cluster, async (group) => {
    for await (const keys of storedKeys(cluster, group, spanOfPrefix(ALL_KEYS), 2))
      if (keys.some((key) => kindOf({ key }) !== 'cursor')) return true
    return false
  })
  return !hasKeys.includes(true)
}
