import { assert } from '../../platform/assert.ts'
import type { ByteReader, ByteWriter } from '../bytes.ts'
import { IDEMPOTENT_TRANSACTION, type IdempotentTransaction } from '../commands/idempotency.ts'
import { ABORT_REASON, type AbortReason, type Result, VOTE, type Vote } from '../commands/result.ts'
import { boolean, type Layout, layout, list, maybe, varint } from '../encoding/layout.ts'
import { struct } from '../encoding/struct.ts'
import { type UnionOf, variant } from '../encoding/union.ts'
import { type GroupId, readSession, writeSession } from '../ids.ts'
import { ROUND_MEMBERS_MAX, TRANSACTION_GROUPS_MAX } from '../limits.ts'
import {
  PART,
  type Part,
  PREDECESSORS,
  type Predecessor,
  type TransactionId
} from './transaction.ts'

/** A transaction of a round, with its parts in the log that gets the command. */
export interface Member extends TransactionId {
  readonly parts: readonly Part[]
  /** Those that this log checks. */
  readonly predecessors: readonly Predecessor[]
  /** Set if the leader of that log has refused the member. */
  readonly refusal: AbortReason | undefined
}

/** In a DECIDE, a member has what its anchor needs to commit it. See Command for the numbers. */
export interface DecidedMember extends Member {
  readonly anchor: GroupId
  readonly ackedUpTo: number
  readonly knownApplied: number
  readonly idempotent: IdempotentTransaction | undefined
  /** Only in the entries of 0.6.0: its client has sent a single write, and expects that result. */
  readonly isSingleWrite: boolean
  /** Those of its prepared parts. */
  readonly votes: readonly Vote[]
}

/** To its participants, a chain is one transaction, whose id is `seq` in the round's session. */
export interface Chain<M extends Member = Member> {
  readonly seq: number
  readonly members: readonly M[]
}

const PARTS = list(TRANSACTION_GROUPS_MAX, PART)
const VOTES = list(TRANSACTION_GROUPS_MAX, VOTE)
const REFUSAL = maybe(ABORT_REASON)
const IDEMPOTENT = maybe(IDEMPOTENT_TRANSACTION)

// Members are written by hand for speed.

const memberSize = ({ parts, predecessors }: Member): number =>
  96 + PARTS.size(parts) + 16 * predecessors.length

function writeMember(writer: ByteWriter, member: Member): void {
  writeSession(writer, member.session)
  PARTS.write(writer.varint(member.seq), member.parts)
  PREDECESSORS.write(writer, member.predecessors)
  REFUSAL.write(writer, member.refusal)
}

const readMember = (reader: ByteReader): Member => ({
  session: readSession(reader),
  seq: reader.varint(),
  parts: PARTS.read(reader),
  predecessors: PREDECESSORS.read(reader),
  refusal: REFUSAL.read(reader)
})

const MEMBER = layout<Member>({ size: memberSize, write: writeMember, read: readMember })

const DECIDED_MEMBER = layout<DecidedMember>({
  size: (member) =>
    memberSize(member) + VOTES.size(member.votes) + IDEMPOTENT.size(member.idempotent),
  write(writer, member) {
    writeMember(writer, member)
    writer.varint(member.anchor).varint(member.ackedUpTo).varint(member.knownApplied)
    IDEMPOTENT.write(writer, member.idempotent)
    VOTES.write(writer.u8(Number(member.isSingleWrite)), member.votes)
  },
  read(reader) {
    const { session, seq, parts, predecessors, refusal } = readMember(reader)
    return {
      session,
      seq,
      parts,
      predecessors,
      refusal,
      anchor: reader.varint(),
      ackedUpTo: reader.varint(),
      knownApplied: reader.varint(),
      idempotent: IDEMPOTENT.read(reader),
      isSingleWrite: reader.boolean(),
      votes: VOTES.read(reader)
    }
  }
})

function chainsOf<M extends Member>(member: Layout<M>): Layout<readonly Chain<M>[]> {
  const members = list(ROUND_MEMBERS_MAX, member)
  return list(
    ROUND_MEMBERS_MAX,
    layout<Chain<M>>({
      size: (chain) => 8 + members.size(chain.members),
      write: (writer, chain) => members.write(writer.varint(chain.seq), chain.members),
      read: (reader) => ({ seq: reader.varint(), members: members.read(reader) })
    })
  )
}

/**
 * The commands of a round (docs/contributing/internals.md). Each is sent to one partition, and
 * also concerns others of the same log.
 */
export type RoundStep = UnionOf<typeof ROUND_STEP_CODECS>
export const ROUND_STEP_CODECS = {
  /** Prepares the chains that pass their checks. The session of the round makes it run once. */
  'prepare-round': variant(26, {
    /** The partition that stores the record of the round, and an index that it has applied. */
    anchor: varint,
    anchorKnownApplied: varint,
    chains: chainsOf(MEMBER)
  }),
  /** In the coordinator's log: commits the chains whose parts in that log pass their checks. */
  'decide-round': variant(27, { chains: chainsOf(DECIDED_MEMBER) }),
  /** Applies or discards prepared parts. The result is `absent` if the log cannot reach one. */
  'resolve-round': variant(30, {
    stamp: varint,
    parts: list(TRANSACTION_GROUPS_MAX, struct({ group: varint, seq: varint, committed: boolean }))
  })
}

/** The result of a member that has committed. */
export function resultOf(votes: readonly Vote[], isSingleWrite: boolean): Result {
  if (!isSingleWrite) return { type: 'transacted', votes }
  const result = votes[0]?.results[0]
  assert(result !== undefined, 'a single write has committed without a result')
  return result
}

export type RoundStepOf<Type extends RoundStep['type']> = Extract<RoundStep, { type: Type }>

export const isRoundStep = (operation: { readonly type: string }): operation is RoundStep =>
  operation.type === 'prepare-round' ||
  operation.type === 'decide-round' ||
  operation.type === 'resolve-round'
