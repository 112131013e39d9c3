import type { ClusterId } from '../../base/protocol/ids.ts'
import type { Promotion } from '../../base/protocol/seal.ts'
import { type Cluster, mapOf, type SourceInfo } from '../moments/cluster.ts'
import { type ClusterRole, sealAll, sealedEpochOf } from '../moments/seals.ts'
import { ensureHistory } from './begin.ts'
import { newCursor, Standby, type StandbyOptions, wholeMomentOf } from './standby.ts'

/** What to do if the target is the cluster that its source has replaced. */
export interface RejoinHooks {
  /** Rejects to leave the cluster as it is. */
  confirm(promotion: Promotion): Promise<void>
  /** Must make the changes after the promotion durable. The cluster is sealed by then. */
  saveUnsent(promotion: Promotion): Promise<void>
}

/** The promotion by which the source has replaced the target, unless that was reversed since. */
export function replacementOf(
  target: Cluster,
  own: ClusterRole,
  source: { readonly id: ClusterId; readonly role: ClusterRole }
): Promotion | undefined {
  const { promotion } = source.role
  const isReversed =
    own.promotion?.source === source.id && own.promotion.counter > (promotion?.counter ?? 0)
  return promotion?.source === mapOf(target).clusterId && !isReversed ? promotion : undefined
}

/** Seals an old source. Until it is aligned, a promotion returns it to its own data. */
export async function rejoin(
  target: Cluster,
  {
    role,
    source,
    promotion
  }: { readonly role: ClusterRole; readonly source: SourceInfo; readonly promotion: Promotion },
  hooks: RejoinHooks,
  options: StandbyOptions
): Promise<Standby> {
  await hooks.confirm(promotion)
  const epoch = sealedEpochOf(role)
  await sealAll(target, epoch)
  await hooks.saveUnsent(promotion)
  await ensureHistory(target)
  const standby = new Standby(target, newCursor(target, epoch, source), role.revision, options)
  await standby.update({ wholeAt: await wholeMomentOf(target) })
  return standby
}
