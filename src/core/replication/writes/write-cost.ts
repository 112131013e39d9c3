import type { Operation } from '../../../base/protocol/commands/command.ts'
import { partsOf, spaceOf } from '../../../base/protocol/commands/operations.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { DATA_CODEC, type DataOperation } from '../../../base/protocol/keys/operation.ts'
import type { Entry } from '../../raft/types.ts'
import { decodeBody, keepCommands, takeCommands } from '../../state/log/log-entry.ts'
import { pageSpan } from '../../state/redis/pages.ts'
import { dataLookup } from '../../state/rows/row-keys.ts'
import { keyCopyBytes } from '../../storage/cache/group-cache.ts'
import type { PeekView, ReadView } from '../partition/read-view.ts'
import type { LogPort, ReplicaPort } from '../partition/replica-port.ts'

/** The members of Replica that decide whether a write has space. */
export interface WrittenPartition extends ReplicaPort {
  tryRead(): ReadView | undefined
  tryPeek(): PeekView | undefined
}

export interface LocalPartitions {
  get(group: GroupId): WrittenPartition | undefined
}

type Visitor = (key: Uint8Array, owner: WrittenPartition | undefined, write?: DataOperation) => void

/**
 * The size of the stored values that the operation writes again: for a touch, or as a copy for the
 * history or a backup. Those copies are counted only if `countsCopies`, as that needs a read. It
 * includes the copies of long keys, for which the flush will need room.
 */
export function rewrittenBytes(
  replica: WrittenPartition,
  operation: Operation,
  local: LocalPartitions,
  countsCopies: boolean
): number {
  let bytes = 0
  visitKeys(replica, operation, local, (key, owner, write) => {
    if (owner === undefined) return
    bytes += keyCopyBytes(key)
    const copies = countsCopies ? copiesOf(owner, dataLookup(key)) : 0
    if (countsCopies && write?.type === 'put' && owner.state.history.isRecording)
      bytes += write.value.length
    const count = write?.type === 'touch' ? 1 + 2 * copies : copies
    if (count > 0) bytes += count * storedBytes(owner, key)
  })
  return bytes
}

/** What the histories copy of the values that a transaction replaces. */
export function recordedBytes(
  replica: WrittenPartition,
  operation: Operation,
  local: LocalPartitions
): number {
  let bytes = 0
  visitKeys(replica, operation, local, (key, owner) => {
    if (owner?.state.history.isRecording) bytes += storedBytes(owner, key)
  })
  return bytes
}

/** How many copies a partition may keep of a row that is deleted or replaced. */
const copiesOf = ({ state: { history, backups } }: WrittenPartition, rowKey: Uint8Array): number =>
  Number(history.isRecording) + backups.saversOf(rowKey)

/** What the history and the backups copy when a key is deleted. */
export function copiedBytes(replica: WrittenPartition, key: Uint8Array): number {
  const { history, backups } = replica.state
  if (!history.isRecording && !backups.savesRows) return 0
  return copiesOf(replica, dataLookup(key)) * storedBytes(replica, key)
}

/** Whether a removal may take more space than it frees. One copy only replaces the deleted row. */
export function copiesTwice(
  replica: WrittenPartition,
  operation: Operation,
  local: LocalPartitions
): boolean {
  if (operation.type === 'sweep-pages')
    return copiesOf(replica, pageSpan(operation.pageSet).gte) > 1
  let isFound = false
  visitKeys(replica, operation, local, (key, owner) => {
    isFound ||= owner !== undefined && copiesOf(owner, dataLookup(key)) > 1
  })
  return isFound
}

/** Like `rewrittenBytes` with the copies, for an entry that a follower receives. */
export const rewrittenByEntry = (log: LogPort & LocalPartitions, entry: Entry): number =>
  sumOverCommands(entry, (operation, _, group = log.group) => {
    const replica = log.get(group)
    return replica ? rewrittenBytes(replica, operation, log, true) : 0
  })

/** The bytes of an entry's commands that may add to the state, unlike a renewal or a delete. */
export const storedByEntry = (entry: Entry): number =>
  sumOverCommands(entry, (operation, bytes) =>
    // The chunks of a large delete are stored as rows until all have arrived.
    spaceOf(operation) === 'frees' && operation.type !== 'store-chunks' ? 0 : bytes
  )

function sumOverCommands(
  { kind, data }: Entry,
  measure: (operation: Operation, bytes: number, group: GroupId | undefined) => number
): number {
  if (kind !== 'command') return 0
  const body = decodeBody(data)
  const commands = takeCommands(data, body)
  keepCommands(data, commands)
  let bytes = 0
  for (const [i, command] of commands.entries()) {
    if (command)
      bytes += measure(command.operation, body.commands[i]?.length ?? 0, body.groups?.[i])
  }
  return bytes
}

/** Whether the operation changes keys, and deletes at least as much as it stores. */
export function removesMore(
  replica: WrittenPartition,
  operation: Operation,
  local: LocalPartitions
): boolean {
  if (operation.type !== 'store-batch' && partsOf(operation).length === 0) return false
  let addedBytes = 0
  const deleted: [WrittenPartition, Uint8Array][] = []
  visitKeys(replica, operation, local, (key, owner, write) => {
    if (write !== undefined && write.type !== 'delete') addedBytes += DATA_CODEC.size(write)
    else if (owner !== undefined) deleted.push([owner, key])
  })
  for (const [owner, key] of deleted) {
    if (addedBytes <= 0) break
    const bytes = storedBytes(owner, key)
    if (bytes > 0) addedBytes -= key.length + bytes
  }
  return addedBytes <= 0
}

function visitKeys(
  replica: WrittenPartition,
  operation: Operation,
  local: LocalPartitions,
  visit: Visitor
): void {
  if (operation.type === 'sweep' || operation.type === 'sweep-sections')
    for (const key of operation.keys) visit(key, replica)
  else if (operation.type === 'store-batch')
    for (const write of operation.writes) visit(write.key, replica, write)
  else {
    for (const { group, writes } of partsOf(operation))
      for (const write of writes) visit(write.key, group ? local.get(group) : replica, write)
  }
}

/** The size of a key's record, even if it has expired. */
export const storedBytes = (replica: WrittenPartition, key: Uint8Array): number =>
  replica.tryPeek()?.storedBytes(key) ?? 0
