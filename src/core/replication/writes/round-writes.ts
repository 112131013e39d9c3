import { assert, unreachable } from '../../../base/platform/assert.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import {
  type Command,
  encodeCommand,
  operationBytes
} from '../../../base/protocol/commands/command.ts'
import type { AbortReason } from '../../../base/protocol/commands/result.ts'
import {
  type Chain,
  isRoundStep,
  type Member,
  type RoundStep,
  type RoundStepOf
} from '../../../base/protocol/commit/round-steps.ts'
import type { Part } from '../../../base/protocol/commit/transaction.ts'
import { BLOCKED } from '../../state/two-phase-commit/dry-run.ts'
import { obstacleOf } from '../partition/obstacles.ts'
import type { Write } from '../partition/write.ts'
import { commandReply, lookupResult, resultReply } from '../replies.ts'
import type { WrittenReplica } from './leader-writes.ts'
import { objectionToRanges, stampedRangesOf } from './validation.ts'

// Proposes the commands of a round. Each part is checked by the leader of its own partition, as if
// it were a command there. A round with several chains never waits for one of them: that chain
// fails instead, and its coordinator repeats it in a round of its own.

type Voting = RoundStepOf<'prepare-round' | 'decide-round'>

/** One part of a round, as a command of its partition. That command is never proposed. */
interface Step {
  readonly replica: WrittenReplica
  readonly command: Command
}

/** A PREPARE or DECIDE that its leader has received. */
interface Poll {
  readonly write: Write
  readonly operation: Voting
}

/** The round waits, or has been answered. */
const STOPPED = Symbol()
const NONE = [] as const

/** `target` is the partition that the command was sent to. */
export function submitRoundStep(target: WrittenReplica, write: Write): void {
  const { command, responder } = write
  const { operation } = command
  assert(isRoundStep(operation), 'the command is no step of a round')
  if (!target.mayServe) return responder.respond(target.notLeader())
  const stored = lookupResult(target.state, command)
  const reply = stored
    ? commandReply(target.state.applied.index, stored)
    : target.writes.versionRefusal(command)
  if (reply !== undefined) return responder.respond(reply)
  const pause = obstacleOf(target, { operation })
  if (pause?.type === 'backup' || (pause?.type === 'chunks' && mayWait(operation)))
    return target.held.hold(pause, write)
  if (pause?.type === 'chunks')
    return responder.respond(resultReply(target.state.applied.index, BLOCKED))
  if (operation.type === 'resolve-round') resolve(target, write, operation)
  else vote(target, { write, operation })
}

const mayWait = (operation: RoundStep): boolean =>
  operation.type === 'resolve-round'
    ? operation.parts.every(({ group }) => group === operation.parts[0]?.group)
    : operation.chains.length === 1

function vote(target: WrittenReplica, poll: Poll): void {
  const { write, operation } = poll
  const steps: Step[] = []
  const refusals = new Map<Member, AbortReason>()
  const earlier: Part[] = []
  let hasPriority = false
  for (const { seq, members } of operation.chains) {
    for (const member of members) {
      for (const work of member.parts) {
        hasPriority ||= work.priority !== undefined
        const replica = target.log.get(work.group)
        if (replica === undefined) {
          refusals.set(member, 'blocked')
          continue
        }
        const step = { replica, command: commandOf(poll, seq, { ...member, parts: [work] }) }
        const refusal = refusalOf(step, work, poll)
        if (refusal === STOPPED) return
        if (refusal === undefined) steps.push(step)
        else refusals.set(member, refusal)
      }
      const objection = refusals.get(member) ?? objectionTo(member, target, poll, earlier)
      if (objection !== undefined) refusals.set(member, objection)
      else earlier.push(...member.parts)
    }
  }
  const isRewritten = hasPriority || refusals.size > 0
  const checked = isRewritten ? rewritten(target, poll, refusals) : write
  const proposal = target.log.add(target.writes, write.responder, checked)
  for (const { replica, command } of steps) replica.writes.onProposed(command, proposal)
  const [chain] = operation.chains
  const priority = chain?.members[0]?.parts[0]?.priority
  if (chain && priority && operation.type === 'prepare-round')
    target.lockTable.onPrepare({ session: write.command.session, seq: chain.seq }, priority)
}

/** Checks the stamped ranges of a member, behind the `earlier` parts of the same command. */
function objectionTo(
  { parts }: Member,
  { log }: WrittenReplica,
  { write, operation }: Poll,
  earlier: readonly Part[]
): AbortReason | undefined {
  const checks = stampedRangesOf(parts)
  if (checks.length === 0) return undefined
  // Overlapping range intents could keep a split out for ever.
  if (operation.type === 'prepare-round' && log.awaitsSplit) return 'blocked'
  return objectionToRanges(log, checks, write.command.barrier, earlier)
}

/** The round with only `member`, under the id of that member's chain. */
function commandOf({ write, operation }: Poll, seq: number, member: Member): Command {
  const { session, barrier } = write.command
  const alone = withChains(operation, [{ seq, members: [member] }])
  return { session, seq, ackedUpTo: 0, knownApplied: 0, operation: alone, barrier }
}

/** Requires: the members are copies of those of `operation`. */
const withChains = (operation: Voting, chains: readonly Chain[]): Voting =>
  ({ ...operation, chains }) as Voting

function refusalOf(
  { replica, command }: Step,
  work: Part,
  poll: Poll
): AbortReason | typeof STOPPED | undefined {
  const { write } = poll
  const { chains } = poll.operation
  const { operation, barrier } = command
  const { lockTable } = replica
  const isAlone = chains.length === 1
  replica.intentWaits.onWrite()
  const bytes = write.bytes.subarray(0, operationBytes(operation))
  const reply = replica.writes.refusalOf({ command, bytes })
  if (reply?.code === 'not_leader' || (reply && isAlone && chains[0]?.members.length === 1)) {
    write.responder.respond(reply)
    return STOPPED
  }
  if (reply !== undefined)
    return !isAlone ? 'blocked' : reply.code === 'overloaded' ? reply.code : 'ended'
  if (operation.type === 'prepare-round' && lockTable.overtakes(work)) return 'blocked'
  const obstacle = obstacleOf(replica, { operation, work, barrier, followsResolves: true })
  switch (obstacle?.type) {
    case 'chunks':
    case 'backup':
      if (obstacle.type === 'chunks' && !isAlone) return 'blocked'
      replica.held.hold(obstacle, write)
      return STOPPED
    // The state machine aborts the part at a barrier.
    case 'barrier':
    case 'expiry':
      return undefined
    case 'pessimistic-lock':
      probe('replication: a pessimistic lock stops a member of a round')
      // A repetition is of no use if the lock's holder will write a key that the member has read.
      return lockTable.blockerOf({ ...work, writes: NONE }) ? 'guarded' : 'blocked'
    // It also aborts a part that meets an intent and does not wait.
    case 'intent':
    case undefined: {
      if (!isAlone || work.priority === undefined) return undefined
      const ref = obstacle?.ref ?? lockTable.preparingAhead(work)
      if (ref === undefined || !lockTable.mayRoundWait(replica, work, ref)) return undefined
      probe('replication: a round waits for a younger one')
      lockTable.waitForIntent(replica, ref, write)
      return STOPPED
    }
    default:
      return unreachable(obstacle)
  }
}

/** Adds the refusals, and expiry times, which hold only for the entry that is proposed now. */
function rewritten(
  { lockTable }: WrittenReplica,
  { write, operation }: Poll,
  refusals: ReadonlyMap<Member, AbortReason>
): Write {
  const timed = (part: Part): Part =>
    part.priority ? { ...part, expiryTime: lockTable.expiryHolds.timeFor(part) } : part
  const chains = operation.chains.map(
    ({ seq, members }): Chain => ({
      seq,
      members: members.map((member) => ({
        ...member,
        parts: member.parts.map(timed),
        refusal: refusals.get(member)
      }))
    })
  )
  const command = { ...write.command, operation: withChains(operation, chains) }
  return { ...write, command, bytes: encodeCommand(command) }
}

function resolve(target: WrittenReplica, write: Write, operation: RoundStepOf<'resolve-round'>) {
  const { log } = target
  const { session } = write.command
  const { stamp } = operation
  const steps: Step[] = []
  for (const { group, seq, committed } of operation.parts) {
    const replica = log.get(group)
    if (replica === undefined) continue
    const step = { type: 'resolve', committed, stamp } as const
    const command = { session, seq, ackedUpTo: 0, knownApplied: 0, operation: step }
    replica.writes.onArrival(command)
    steps.push({ replica, command })
  }
  for (const { replica } of steps)
    if (replica.writePause.stops(operation)) return replica.held.hold({ type: 'backup' }, write)
  const isDeferred =
    steps.some(({ replica }) => replica.intentWaits.isBusy) &&
    steps.every(({ replica }) => replica.intentWaits.mayDeferResolves)
  if (isDeferred) log.defer(target.writes, write)
  else log.add(target.writes, write.responder, write)
  for (const { replica, command } of steps) replica.writes.onProposed(command)
}
