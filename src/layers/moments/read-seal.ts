import { type GroupId, groupOfPartition } from '../../base/protocol/ids.ts'
import { isSealedEpoch, type StoredSeal } from '../../base/protocol/seal.ts'
import { decodeCursor, isAuthentic, type StandbyCursor } from '../../base/protocol/standby.ts'
import type { CallContext } from '../../client/operations/call-context.ts'
import { allGroups } from '../../client/operations/moments/call-all.ts'
import { toPromise, unexpectedReply } from '../../client/promises.ts'
import type { CallOutcome } from '../../client/routing/types.ts'

export interface SealReader {
  readonly context: Pick<CallContext, 'call'>
  readonly timeoutMs: number
  readonly signal?: AbortSignal | undefined
}

/** The seal of a partition, and its revision counter. Partition 0 stands for the cluster. */
export async function sealOf(
  { context, timeoutMs, signal }: SealReader,
  group: GroupId = groupOfPartition(0)
): Promise<StoredSeal & { readonly counter: number }> {
  const call = { kind: 'backup', group, query: { type: 'seal' } } as const
  const { reply } = await toPromise<CallOutcome<'backup'>>(signal, (done) =>
    context.call<'backup'>(call, { timeoutMs, queues: true }, done)
  )
  if (reply.type !== 'seal') throw unexpectedReply(reply.type)
  return reply
}

export async function isStandby(cluster: SealReader): Promise<boolean> {
  return isSealedEpoch((await sealOf(cluster)).epoch)
}

export async function hasLostPartitions(cluster: SealReader, partitions: number): Promise<boolean> {
  const seals = await Promise.all(allGroups(partitions).map((group) => sealOf(cluster, group)))
  return seals.some(({ epoch, since }) => isSealedEpoch(epoch) && since === 0)
}

/** Decodes a present or past version of the cursor's key, unless a user has written it. */
export async function authenticCursor(
  cluster: SealReader,
  record: { readonly value: Uint8Array | undefined; readonly revision: number } | undefined
): Promise<StandbyCursor | undefined> {
  const cursor = decodeCursor(record?.value)
  if (record === undefined || cursor === undefined) return undefined
  return isAuthentic(cursor, record.revision, await sealOf(cluster)) ? cursor : undefined
}
