import { isSealedEpoch, type Seal } from '../../base/protocol/backup/seal.ts'
import {
  CURSOR_KEY,
  decodeCursor,
  GUARD,
  isAuthentic,
  type StandbyCursor
} from '../../base/protocol/backup/standby.ts'
import { equalBytes } from '../../base/protocol/bytes.ts'
import { errorOf, failure } from '../../base/protocol/errors.ts'
import type { GroupId } from '../../base/protocol/ids.ts'
import { type Cluster, FIRST_GROUP, inAllGroups, mapOf, mutate, readRecord } from './cluster.ts'
import { sealOf } from './read-seal.ts'

/** Whether a cluster is a standby. */
export interface ClusterRole extends Seal {
  /** A sealed cluster has none before its first copy, and a promoted one may have its last. */
  readonly cursor: StandbyCursor | undefined
  /** See `GUARD`. */
  readonly isGuarded: boolean
  /** That of the cursor's key, or 0. */
  readonly revision: number
}

export async function readRole(cluster: Cluster): Promise<ClusterRole> {
  // The epoch is read last, so that it is at least that of the cursor.
  const record = await readRecord(cluster, CURSOR_KEY)
  const seal = await sealOf(cluster)
  const { epoch, promotion } = seal
  const revision = record?.revision ?? 0
  const cursor = decodeCursor(record?.value)
  const isCurrent =
    cursor?.epoch === epoch || (cursor?.epoch === epoch - 1 && cursor.phase === 'promoting')
  return {
    epoch,
    promotion,
    cursor: isCurrent && isAuthentic(cursor, revision, seal) ? cursor : undefined,
    isGuarded: !isSealedEpoch(epoch) && record !== undefined && equalBytes(record.value, GUARD),
    revision
  }
}

export const wasRecovered = (cluster: Cluster, cursor: StandbyCursor): boolean =>
  cursor.cluster !== mapOf(cluster).clusterId

export async function highestCounter(cluster: Cluster): Promise<number> {
  const seals = await inAllGroups(cluster, (group) => sealOf(cluster, group))
  return Math.max(...seals.map(({ counter }) => counter))
}

/** The epoch that the cluster has, or gets, as a standby. */
export const sealedEpochOf = ({ epoch }: Seal): number => (isSealedEpoch(epoch) ? epoch : epoch + 1)

/** Afterwards only copiers write, and no earlier transaction is still prepared. */
export async function sealAll(cluster: Cluster, epoch: number): Promise<void> {
  await sealGroup(cluster, FIRST_GROUP, epoch)
  await inAllGroups(cluster, (group) => sealGroup(cluster, group, epoch))
}

async function sealGroup(cluster: Cluster, group: GroupId, epoch: number): Promise<void> {
  if (await setSeal(cluster, group, { epoch })) return
  throw errorOf(failure('conflict', 'another command has promoted the cluster meanwhile'))
}

/** Ends the seal with that epoch. The cluster counts as a standby until all others are open. */
export async function unsealAll(cluster: Cluster, { epoch, promotion }: Seal): Promise<void> {
  const next = { epoch: epoch + 1, promotion }
  await inAllGroups(
    cluster,
    async (group) => group === FIRST_GROUP || (await setSeal(cluster, group, next))
  )
  await setSeal(cluster, FIRST_GROUP, next)
}

async function setSeal(cluster: Cluster, group: GroupId, seal: Seal): Promise<boolean> {
  return (await mutate(cluster, { group, operation: { type: 'seal', ...seal } })).type === 'done'
}
