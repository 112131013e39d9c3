import { isSealedEpoch, type StoredSeal } from '../../base/protocol/backup/seal.ts'
import {
  decodeCursor,
  isAuthentic,
  type StandbyCursor
} from '../../base/protocol/backup/standby.ts'
import type { GroupId } from '../../base/protocol/ids.ts'
import { unexpectedReply } from '../../client/calls/promises.ts'
import { allGroups } from '../../client/operations/moments/call-all.ts'
import { type Caller, call, FIRST_GROUP } from './cluster.ts'

/** The seal of a partition, and its revision counter. Partition 0 stands for the cluster. */
export async function sealOf(
  cluster: Caller,
  group: GroupId = FIRST_GROUP
): Promise<StoredSeal & { readonly counter: number }> {
  const { reply } = await call<'backup'>(cluster, {
    kind: 'backup',
    group,
    query: { type: 'seal' }
  })
  if (reply.type !== 'seal') throw unexpectedReply(reply.type)
  return reply
}

export async function isStandby(cluster: Caller): Promise<boolean> {
  return isSealedEpoch((await sealOf(cluster)).epoch)
}

export async function hasLostPartitions(cluster: Caller, partitions: number): Promise<boolean> {
  const seals = await Promise.all(allGroups(partitions).map((group) => sealOf(cluster, group)))
  return seals.some(({ epoch, since }) => isSealedEpoch(epoch) && since === 0)
}

/** Decodes a present or past version of the cursor's key, unless a user has written it. */
export async function authenticCursor(
  cluster: Caller,
  record: { readonly value: Uint8Array | undefined; readonly revision: number } | undefined
): Promise<StandbyCursor | undefined> {
  const cursor = decodeCursor(record?.value)
  if (record === undefined || cursor === undefined) return undefined
  return isAuthentic(cursor, record.revision, await sealOf(cluster)) ? cursor : undefined
}
