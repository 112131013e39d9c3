import { type Operation, operationTypeOf } from '../../base/protocol/command.ts'
import { type GroupId, groupName } from '../../base/protocol/ids.ts'
import { partsOf } from '../../base/protocol/operations.ts'
import { sectionOfKey } from '../../base/protocol/redis/databases.ts'
import type { Request } from '../../base/protocol/request.ts'
import { type KeySpan, spanOfPrefix } from '../../base/protocol/scan.ts'
import type { Work } from '../../base/protocol/transaction.ts'
import { isWithin } from '../../base/protocol/watch.ts'
import { runUnlessDamaged } from '../state/damage.ts'
import { partNeededBy } from '../state/keys.ts'
import type { Quarantine } from '../state/quarantine.ts'
import { dataLookup } from '../state/row-keys.ts'
import type { StateMachine } from '../state/state-machine.ts'
import type { PeekView } from './reads/read-view.ts'
import type { ReplicaView } from './replica-view.ts'
import { type ReplyContent, rejected } from './replies.ts'

// Rejects the requests that need a row in quarantine. This matters most for writes: an entry that
// needs such a row cannot be applied, and so stops the whole log.

/** What a request needs: the lost value of `key`, or without one, any lost row of the partition. */
interface Loss {
  readonly group: GroupId
  readonly key?: Uint8Array
  /** Whether only the history needs the value. */
  readonly isForHistory?: boolean
}

type ReadReplica = ReplicaView & { tryPeek(): PeekView | undefined }

export const isLost = (replica: ReadReplica, key: Uint8Array): boolean =>
  replica.state.quarantine !== undefined && !runUnlessDamaged(() => replica.tryPeek()?.peek(key))

/** The keys of a Redis command are known only when it runs. */
export function redisRejection(replica: ReplicaView, { kind, body }: Request) {
  const { state, group } = replica
  if (state.quarantine === undefined) return undefined
  const type = kind === 'mutate' ? operationTypeOf(body) : kind
  const isRedis = type === 'evaluate' || type === 'await-keys'
  return isRedis && hasRedisKeys(state.quarantine) ? lossRejection(replica, { group }) : undefined
}

/** For a read of all values in `span`. */
export function spanRejection(replica: ReplicaView, span: KeySpan): ReplyContent | undefined {
  const loss = lossInSpan(replica.state, span)
  return loss && lossRejection(replica, loss)
}

/** A history that stands in the way is dropped, and the caller's retry succeeds. */
export function writeRejection(replica: ReplicaView, operation: Operation) {
  let loss: Loss | undefined
  if (operation.type !== 'transact') loss = lossInOperation(replica.state, operation)
  else
    for (const part of operation.parts)
      loss ??= lossInWork(replica.log.states.get(part.group), part)
  const quarantine = loss?.isForHistory && replica.log.states.get(loss.group)?.quarantine
  if (!quarantine) return loss && lossRejection(replica, loss)
  quarantine.suspendsHistory = true
  return rejected('not_leader', 'the history is being dropped, because the old value is damaged')
}

function lossInOperation(state: StateMachine, operation: Operation): Loss | undefined {
  const { quarantine, group } = state
  if (quarantine === undefined) return undefined
  switch (operation.type) {
    case 'backup':
      if (operation.step !== 'begin') return undefined
      return lossInSpan(state, spanOfPrefix(operation.prefix))
    case 'sweep':
    case 'restore':
      return quarantine.hasUnknownKeys || (keepsOldValues(state) && quarantine.keys.length > 0)
        ? { group }
        : undefined
    case 'sweep-sections':
      return hasRedisKeys(quarantine) ? { group } : undefined
    default:
      return lossInWork(state, partsOf(operation)[0])
  }
}

function lossInWork(state: StateMachine | undefined, work: Work | undefined): Loss | undefined {
  if (state?.quarantine === undefined || work === undefined) return undefined
  const { quarantine, group } = state
  if (quarantine.hasUnknownKeys) return { group }
  for (const item of [...work.checks, ...work.writes]) {
    if (item.type === 'range' || item.type === 'lock') continue
    if (quarantine.headOf(dataLookup(item.key)) === undefined) continue
    if (partNeededBy(item) === 'whole' || state.backups.savesRows) return { group, key: item.key }
    const isWrite = work.writes.some((write) => write === item)
    if (isWrite && state.history.isRecording) return { group, key: item.key, isForHistory: true }
  }
  return undefined
}

function lossInSpan({ quarantine, group }: StateMachine, span: KeySpan): Loss | undefined {
  if (quarantine?.hasUnknownKeys) return { group }
  const key = quarantine?.keys.find((one) => isWithin(one, span))
  return key && { group, key }
}

const keepsOldValues = ({ backups, history }: StateMachine): boolean =>
  backups.savesRows || history.isRecording

const hasRedisKeys = ({ hasUnknownKeys, keys }: Quarantine): boolean =>
  hasUnknownKeys || keys.some((key) => sectionOfKey(key) !== undefined)

/** Only a current leader has the last word: a committed entry may still replace the row. */
export function lossRejection(replica: ReplicaView, { group, key }: Loss): ReplyContent {
  if (!replica.log.isCurrent) return replica.notLeader()
  const name = key && JSON.stringify(new TextDecoder().decode(key))
  const where = 'damaged on all reachable replicas. Start any node that is down'
  if (name !== undefined && !replica.log.states.get(group)?.quarantine?.hasUnknownKeys)
    return rejected('unavailable', `the value of ${name} is ${where}, or put or delete the key`)
  const subject = name === undefined ? 'the request may need' : `${name} may be`
  return rejected('unavailable', `${subject} a key of ${groupName(group)} that is ${where}`)
}
