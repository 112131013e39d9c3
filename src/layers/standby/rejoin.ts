import { policyOf } from '../../base/protocol/access/policy.ts'
import { isSealedEpoch } from '../../base/protocol/backup/seal.ts'
import { CURSOR_KEY, decodeCursor } from '../../base/protocol/backup/standby.ts'
import type { Stamp } from '../../base/protocol/history/stamp.ts'
import { ignoring } from '../../client/calls/rejections.ts'
import { type Cluster, fullMapOf, inAllGroups, infoOf, mapOf, refusal } from '../moments/cluster.ts'
import { readRecordAt } from '../moments/key-at-moment.ts'
import { sealOf } from '../moments/read-seal.ts'
import { type ClusterRole, sealAll, sealedEpochOf } from '../moments/seals.ts'
import { holdMoment } from '../sealed-cluster/held-moment.ts'
import { newCursor, Standby, type StandbyOptions } from '../sealed-cluster/standby.ts'

/** After a promotion, both clusters have changes of their own. One of them gives these up. */
export interface Divergence {
  /** The target's own changes come after this stamp. Undefined if that is no longer known. */
  readonly since: Stamp | undefined
  /** See `StandbyCursor`. */
  readonly ownUsers: readonly string[]
}

export interface RejoinHooks {
  /** The target must be the promoted cluster. Otherwise it must be the one that was replaced. */
  readonly isAfterRehearsal?: boolean
  /** Set if the same command would also overwrite the target after a promotion, without asking. */
  readonly revertsPromotions?: true | undefined
  /** Rejects to leave the cluster as it is. `guarded` is the number of a promotion with `GUARD`. */
  confirm(divergence: Divergence, guarded?: number): Promise<void>
  /** Must make the target's own changes durable. The cluster is sealed by then. */
  saveUnsent(divergence: Divergence): Promise<void>
}

/**
 * Undefined if no promotion has parted the two clusters. Only the operator knows which of them has
 * the real writes, so each direction refuses the command of the other.
 */
export async function divergenceOf(
  source: Cluster,
  target: Cluster,
  roles: { readonly source: ClusterRole; readonly target: ClusterRole },
  isAfterRehearsal = false
): Promise<Divergence | undefined> {
  const from = (other: Cluster, { promotion }: ClusterRole) =>
    promotion?.source === mapOf(other).clusterId ? promotion : undefined
  const [own, theirs] = [from(source, roles.target), from(target, roles.source)]
  const isPromoted = own !== undefined && own.counter > (theirs?.counter ?? 0)
  if (isPromoted && isAfterRehearsal) return await rehearsalOf(source, target)
  // A supervisor may restart the copier after a promotion.
  if (isPromoted)
    throw refusal(
      'the target was promoted, and a copier would overwrite its writes since then. If that ' +
        'was only a rehearsal, add --after-rehearsal'
    )
  if (isAfterRehearsal)
    throw refusal(
      '--after-rehearsal: the cluster of --seed is not a promoted standby of the cluster of --from'
    )
  return theirs && { since: theirs.stamp, ownUsers: [] }
}

async function rehearsalOf(source: Cluster, target: Cluster): Promise<Divergence> {
  const seals = await inAllGroups(target, (group) => sealOf(target, group))
  // The seal of an interrupted attempt has replaced the stamp of the promotion.
  const since = seals.some(({ epoch }) => isSealedEpoch(epoch))
    ? undefined
    : Math.min(...seals.map(({ beganAt }) => beganAt)) - 1
  const namesIn = async (cluster: Cluster) =>
    policyOf(await fullMapOf(cluster)).users.map(({ name }) => name)
  const copied = new Set(await namesIn(source))
  // Without the last cursor, any user that the source lacks may be the copier's own.
  const candidates = (await ownUsersAt(target, since)) ?? (await namesIn(target))
  return { since, ownUsers: candidates.filter((name) => !copied.has(name)) }
}

async function ownUsersAt(cluster: Cluster, stamp: Stamp | undefined) {
  if (stamp === undefined) return undefined
  const record = await readRecordAt(cluster, CURSOR_KEY, stamp).catch(ignoring('compacted'))
  return decodeCursor(record?.value)?.ownUsers
}

/** Seals the target. Until it is aligned, a promotion returns it to its own data. */
export async function rejoin(
  source: Cluster,
  target: Cluster,
  { role, ...divergence }: Divergence & { readonly role: ClusterRole },
  { hooks, ...options }: StandbyOptions & { readonly hooks: RejoinHooks }
): Promise<Standby> {
  await hooks.confirm(divergence, role.isGuarded ? role.epoch / 2 : undefined)
  const epoch = sealedEpochOf(role)
  await sealAll(target, epoch)
  await hooks.saveUnsent(divergence)
  const cursor = {
    ...newCursor(target, epoch, infoOf(source)),
    ownUsers: divergence.ownUsers,
    isRejoin: true,
    revertsPromotions: hooks.revertsPromotions
  } as const
  const standby = new Standby(target, cursor, role.revision, options)
  await standby.update(await holdMoment(target, cursor, role.revision))
  return standby
}
