import { assert } from '../../../base/platform/assert.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import {
  type Command,
  encodeCommand,
  operationBytes
} from '../../../base/protocol/commands/command.ts'
import {
  admittedOf,
  type BatchedWrite,
  type WriteBatch,
  workOf
} from '../../../base/protocol/commands/write-batch.ts'
import { obstacleOf } from '../partition/obstacles.ts'
import type { Write } from '../partition/write.ts'
import { BATCH_SKIPPED, commandReply, lookupResult } from '../replies.ts'
import type { WrittenReplica } from './leader-writes.ts'

/** What a batch is for its anchor: a command that changes no key. */
const EMPTY_BATCH: WriteBatch = { type: 'write-batch', writes: [] }

/** One write of a batch, as a command of its partition. That command is never proposed. */
interface Step {
  readonly replica: WrittenReplica
  readonly command: Command
}

/**
 * Proposes a batch, without the writes that would wait or be refused if they came alone.
 *
 * A batch enters the log at most once, and its anchor cannot refuse it there. So a recovery that
 * has lost the anchor applies the same writes as the log did. That needs a leader which knows the
 * fate of every earlier attempt, and which checks the session in place of the state machine.
 */
export function submitWriteBatch(anchor: WrittenReplica, write: Write): void {
  const { command, responder } = write
  const { operation } = command
  assert(operation.type === 'write-batch', 'the command is no batch of writes')
  if (!anchor.mayServe) return responder.respond(anchor.notLeader())
  const { log, state, group } = anchor
  const name = `${command.session}${command.seq}`
  if (!log.isCurrent || log.unapplied.some(({ batches }) => batches?.has(name))) {
    probe('replication: a batch waits for the entries before it')
    return void log.add({ group, onResult: () => write.submit(write) }, responder)
  }
  const final = lookupResult(state, command) ?? state.rejectionOfBatch(command, log.clock.peek())
  const reply = final
    ? commandReply(state.applied.index, final)
    : anchor.writes.versionRefusal(command)
  if (reply !== undefined) return responder.respond(reply)
  if (obstacleOf(anchor, { operation: EMPTY_BATCH })) return responder.respond(BATCH_SKIPPED)
  const steps: Step[] = [{ replica: anchor, command: { ...command, operation: EMPTY_BATCH } }]
  const admitted = admittedOf(operation, (batched) => {
    const step = stepOf(anchor, batched, write)
    if (step === undefined) probe('replication: a write of a batch is skipped')
    else steps.push(step)
    return step !== undefined
  })
  if (admitted === undefined) return responder.respond(BATCH_SKIPPED)
  const checked = admitted === operation ? write : withBatch(write, admitted)
  const proposal = log.add(anchor.writes, responder, checked)
  proposal.batches ??= new Set()
  proposal.batches.add(name)
  for (const step of steps) step.replica.writes.onProposed(step.command, proposal)
}

/** Returns undefined if the write cannot run now. */
function stepOf({ log }: WrittenReplica, batched: BatchedWrite, write: Write): Step | undefined {
  const { operation } = batched
  const replica = log.get(batched.group)
  if (replica === undefined) return undefined
  const { barrier } = write.command
  const access = { operation, work: workOf(batched), barrier, followsResolves: true } as const
  if (obstacleOf(replica, access) !== undefined) return undefined
  const command = { ...write.command, operation }
  const bytes = write.bytes.subarray(0, operationBytes(operation))
  if (replica.writes.refusalOf({ command, bytes }) !== undefined) return undefined
  replica.writes.onArrival(command)
  return { replica, command }
}

function withBatch(write: Write, operation: WriteBatch): Write {
  const command = { ...write.command, operation }
  return { ...write, command, bytes: encodeCommand(command) }
}
