import {
  COPY_TARGETS_SINCE,
  type CopyTargetStep,
  cursorKeyOf
} from '../../base/protocol/backup/copy-target.ts'
import { failure } from '../../base/protocol/errors.ts'
import type { GroupId } from '../../base/protocol/ids.ts'
import { FIRST_GROUP, inAllGroups, mutate } from '../moments/cluster.ts'
import type { Endpoint } from './endpoint.ts'

// The nodes refuse others' writes to a target that their partitions list (copy-target.ts).

export const canProtect = ({ map }: Endpoint): boolean => map.clusterVersion >= COPY_TARGETS_SINCE

export async function isProtected(target: Endpoint, keep: boolean): Promise<boolean> {
  return (await inAllGroups(target, (group) => send(target, group, 'check', keep))).every(Boolean)
}

/** The first partition decides between overlapping copies, which could otherwise each get some. */
export async function protect(target: Endpoint, keep: boolean): Promise<void> {
  await send(target, FIRST_GROUP, 'protect', keep)
  await inAllGroups(target, (group) => send(target, group, 'protect', keep))
}

/** Also deletes the cursor. Resolves with false if there was no copy. */
export async function release(target: Endpoint): Promise<boolean> {
  const ended = canProtect(target)
    ? await inAllGroups(target, (group) => send(target, group, 'end', false))
    : []
  const operation = { type: 'delete', key: cursorKeyOf(target.prefix) } as const
  const result = await mutate(target, { operation }).catch(target.rethrow)
  return result.type === 'deleted' || ended.includes(true)
}

async function send(
  target: Endpoint,
  group: GroupId,
  step: CopyTargetStep['step'],
  keep: boolean
): Promise<boolean> {
  const operation = { type: 'copy-target', step, target: { prefix: target.prefix, keep } } as const
  const result = await mutate(target, { group, operation }).catch(target.rethrow)
  if (result.type === 'refused') throw target.errorOf(failure('invalid_argument', result.reason))
  return result.type === 'done'
}
