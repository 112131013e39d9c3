import type { Command, Operation } from '../../../base/protocol/commands/command.ts'
import { partsOf } from '../../../base/protocol/commands/operations.ts'
import { TRANSACTION_BYTES_MAX, VALUE_BYTES_MAX } from '../../../base/protocol/limits.ts'
import type { LogState } from '../../state/log-state.ts'
import { type ReplyContent, rejected } from '../replies.ts'
import { storedBytes, type WrittenPartition } from './write-cost.ts'

// A transaction keeps its new values in memory until it is decided. Those of a put count towards
// the size of its request, but a touch takes its value from the store.

/** The most touches in a transaction, so that their values stay within its size limit. */
const TOUCHES_MAX = Math.floor(TRANSACTION_BYTES_MAX / VALUE_BYTES_MAX)
/** A log prepares no touch while the values of its undecided transactions have this size. */
const UNDECIDED_BYTES_MAX = 4 * VALUE_BYTES_MAX
/**
 * A touch of smaller values is never refused, because they take about as much memory as its
 * request.
 */
const IGNORED_BYTES_MAX = 1024

/** The size of the stored values that the operation copies into intents. */
export function touchedBytes(replica: WrittenPartition, operation: Operation): number {
  if (operation.type !== 'prepare-round') return 0
  let bytes = 0
  for (const { type, key } of partsOf(operation)[0]?.writes ?? []) {
    if (type === 'touch') bytes += storedBytes(replica, key)
  }
  return bytes
}

/** `bytesInFlight` must include the `touchedBytes` of the commands that are not applied yet. */
export function touchRejection(
  replica: WrittenPartition,
  command: Command,
  log: { readonly states: LogState; readonly bytesInFlight: number }
): ReplyContent | undefined {
  let count = 0
  for (const { writes } of partsOf(command.operation))
    for (const { type } of writes) if (type === 'touch') count++
  if (count === 0) return undefined
  if (count > TOUCHES_MAX) {
    const message = `the transaction has ${count} touches; the maximum is ${TOUCHES_MAX}`
    return rejected('invalid_argument', message)
  }
  const bytes = touchedBytes(replica, command.operation)
  if (bytes <= IGNORED_BYTES_MAX || replica.state.transactions.part(command)) return undefined
  if (log.bytesInFlight + intentBytes(log.states) < UNDECIDED_BYTES_MAX) return undefined
  return rejected('overloaded', 'too many large values wait for their transactions', { waitMs: 20 })
}

function intentBytes({ partitions }: LogState): number {
  let bytes = 0
  for (const { transactions } of partitions) {
    for (const { holds } of transactions.parts())
      for (const hold of holds) if (hold.type === 'write') bytes += hold.next?.value.length ?? 0
  }
  return bytes
}
