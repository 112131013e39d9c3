import type { Operation } from '../../../base/protocol/commands/command.ts'
import { partsOf } from '../../../base/protocol/commands/operations.ts'
import type { Work } from '../../../base/protocol/commit/transaction.ts'
import { type GroupId, groupName } from '../../../base/protocol/ids.ts'
import type { KeyRecord } from '../../../base/protocol/keys/record.ts'
import { type KeySpan, spanOfPrefix } from '../../../base/protocol/reads/scan.ts'
import { isWithin } from '../../../base/protocol/reads/watch.ts'
import { isBlindWrite, partNeededBy } from '../../state/keys/keys.ts'
import { runUnlessDamaged } from '../../state/rows/damage.ts'
import { mayCopy } from '../../state/rows/lost-record.ts'
import type { Quarantine } from '../../state/rows/quarantine.ts'
import { dataLookup } from '../../state/rows/row-keys.ts'
import type { StateMachine } from '../../state/state-machine.ts'
import { type ReplyContent, rejected } from '../replies.ts'
import type { LogPort, ReplicaPort } from './replica-port.ts'

// Decides which requests need a row in quarantine. Views ask for reads, and `refusalOf` for writes.
// This matters most for writes: an entry that needs such a row stops the whole log.

/** A request needs the lost value of `key`. Without `key`, it may need any lost row. */
export interface Lost {
  readonly type: 'lost'
  readonly group: GroupId
  readonly key?: Uint8Array
}

/** The members of PeekView that the rules use. */
interface KeyView {
  peek(key: Uint8Array): KeyRecord | undefined
  peekHead(key: Uint8Array, time?: number): KeyRecord | undefined
}

interface Partition {
  readonly state: StateMachine
  tryPeek(): KeyView | undefined
}

export interface GuardedReplica extends ReplicaPort, Partition {
  readonly log: LogPort & { get(group: GroupId): Partition | undefined }
}

type KeyItem = Parameters<typeof partNeededBy>[0]

const lostIn = ({ group }: StateMachine, key?: Uint8Array): Lost => ({
  type: 'lost',
  group,
  ...(key && { key })
})

export function lossOfKey(state: StateMachine, view: KeyView, key: Uint8Array): Lost | undefined {
  const { quarantine } = state
  if (quarantine === undefined) return undefined
  const isLost = quarantine.valueAt(dataLookup(key)) !== undefined
  return isLost || (quarantine.hasUnknownKeys && !headOf(view, key))
    ? lostIn(state, key)
    : undefined
}

/** The head of the stored record, even if it has expired. */
const headOf = (view: KeyView, key: Uint8Array) => view.peekHead(key, Number.NEGATIVE_INFINITY)

/**
 * Rejects a write that needs a lost row. It first reads the values that the write needs, so that
 * damage is found before the write is committed. With `readsHeads`, it also reads the records that
 * the write only replaces.
 */
export function lostRowRefusal(
  replica: GuardedReplica,
  operation: Operation,
  readsHeads: boolean
): ReplyContent | undefined {
  const { state, log } = replica
  const isBlind = operation.type === 'put' || operation.type === 'delete'
  if (isBlind && !readsHeads && state.quarantine === undefined) return undefined
  const isTransaction = operation.type === 'transact'
  let loss = state.quarantine && lossInOperation(state, operation)
  for (const [i, work] of partsOf(operation).entries()) {
    const part = isTransaction ? log.get(operation.parts[i]?.group as GroupId) : replica
    const view = part?.tryPeek()
    if (part === undefined || view === undefined) continue
    if (part.state.quarantine) loss ??= lossInWork(part.state, view, work)
    if (loss === undefined && !isReadable(view, work, readsHeads)) return replica.notLeader()
  }
  return loss && lossRejection(replica, loss)
}

function isReadable(view: KeyView, work: Work, readsHeads: boolean): boolean {
  const isReadableItem = (item: Work['checks' | 'writes'][number]): boolean => {
    if (item.type === 'range' || item.type === 'lock') return true
    const part = partNeededBy(item)
    if (part === 'head' && !readsHeads) return true
    return runUnlessDamaged(() => (part === 'head' ? view.peekHead(item.key) : view.peek(item.key)))
  }
  return work.checks.every(isReadableItem) && work.writes.every(isReadableItem)
}

/**
 * The lost row that a backup, sweep, restore or Redis write may need. Their `Work` lists no keys.
 */
function lossInOperation(state: StateMachine, operation: Operation) {
  const quarantine = state.quarantine as Quarantine
  const mayReplace = !quarantine.forbidsAbsence && quarantine.keys.every(isReplaceable)
  function isReplaceable(key: Uint8Array): boolean {
    return lossInReplacing(state, key) === undefined
  }
  switch (operation.type) {
    case 'backup':
      // A write in flight may replace a lost value, which the backup would have to save.
      if (operation.step !== 'begin' || mayReplace) return undefined
      return lossInSpan(state, spanOfPrefix(operation.prefix))
    case 'sweep':
    case 'sweep-sections':
    case 'restore':
    case 'store-batch':
    case 'store-chunks':
      return mayReplace ? undefined : lostIn(state)
    default:
      return undefined
  }
}

function lossInWork(state: StateMachine, view: KeyView, work: Work): Lost | undefined {
  for (const item of [...work.checks, ...work.writes]) {
    if (item.type === 'lock') continue
    const loss = item.type === 'range' ? lossOfAnyKey(state) : lossInItem(state, view, item)
    if (loss !== undefined) return loss
  }
  return undefined
}

function lossInItem(state: StateMachine, view: KeyView, item: KeyItem): Lost | undefined {
  const quarantine = state.quarantine as Quarantine
  const { key, type } = item
  const loss = lossOfKey(state, view, key)
  if (quarantine.forbidsAbsence) {
    // A later entry would find the key absent if this one deleted it, or if its lease ended.
    const mayVanish = type === 'delete' || headOf(view, key)?.lease !== undefined
    if (mayVanish) return loss ?? lostIn(state)
  }
  if (loss === undefined) return undefined
  const value = quarantine.valueAt(dataLookup(key))
  const isWrite = type === 'put' || type === 'delete'
  if (value?.isProven) {
    if (partNeededBy(item) === 'whole') return loss
    return isWrite ? lossInReplacing(state, key) : undefined
  }
  if (!isBlindWrite(item) || quarantine.forbidsAbsence) return loss
  return value && lossInReplacing(state, key)
}

/** Whether a write over a lost value needs it for the history or a backup. */
function lossInReplacing(state: StateMachine, key: Uint8Array): Lost | undefined {
  const { quarantine, backups, history } = state
  if (!backups.savesRows && !history.isRecording) return undefined
  return mayCopy(quarantine as Quarantine, dataLookup(key)) ? undefined : lostIn(state, key)
}

export const lossOfAnyKey = (state: StateMachine): Lost | undefined =>
  state.quarantine?.hasUnknownKeys ? lostIn(state) : undefined

/** Names a lost key of the span if there is one, because nothing else tells a user its name. */
export function lossInSpan(state: StateMachine, span: KeySpan): Lost | undefined {
  const key = state.quarantine?.keys.find((one) => isWithin(one, span))
  return key === undefined ? lossOfAnyKey(state) : lostIn(state, key)
}

/**
 * The reply to a request that needs a lost row. Only a leader that has applied all committed
 * entries reports the loss, because one of those entries may replace the row. Others redirect.
 */
export function lossRejection(replica: ReplicaPort, { group, key }: Lost): ReplyContent {
  const quarantine = replica.log.states.get(group)?.quarantine
  const mayEndSoon = quarantine?.mode === 'catching-up' || quarantine?.awaitsRepair
  if (!replica.log.isCurrent || mayEndSoon) return replica.notLeader()
  const name = key && JSON.stringify(new TextDecoder().decode(key))
  const value = key && quarantine?.valueAt(dataLookup(key))
  const isKnown = value?.head !== undefined
  const subject = name === undefined ? 'the request may need' : `${name} may be`
  const anyKey = `${subject} a key of ${groupName(group)} that is`
  const isAgreed = !quarantine?.forbidsAbsence && !value?.isProven && quarantine?.hasUnknownKeys
  if (quarantine?.mode === 'alone' || isAgreed) {
    const state = quarantine?.mode === 'alone' ? ', and has no other replica' : ' on all replicas'
    // The caller may lack the right to know other keys.
    const message = isKnown
      ? `the value of ${name} is damaged${state}. Put or delete the key`
      : `${anyKey} damaged. Scan all keys, and put or delete each key that the error names`
    return rejected('unavailable', message)
  }
  const where = 'damaged on all reachable replicas. Start any node that is down'
  const message = isKnown
    ? `the value of ${name} is ${where}, or put or delete the key`
    : `${anyKey} ${where}`
  return rejected('unavailable', message)
}
