import type { Command } from '../../../../src/base/protocol/commands/command.ts'
import { isYes, type Result, type Vote } from '../../../../src/base/protocol/commands/result.ts'
import type { Chain, Member } from '../../../../src/base/protocol/commit/round-steps.ts'
import type { Part, TransactionId } from '../../../../src/base/protocol/commit/transaction.ts'
import { Violation } from '../../../../src/testing/simulation/violation.ts'

export interface VotedChain<M extends Member> {
  readonly id: TransactionId
  /** Undefined if the chain has failed. Each part of a member has its vote. */
  readonly members?: readonly (M & { readonly voted: readonly (readonly [Part, Vote])[] })[]
}

/** What the result of a round's PREPARE or DECIDE says about its chains. */
export function votedChains<M extends Member>(
  { session }: Command,
  chains: readonly Chain<M>[],
  result: Result | undefined
): readonly VotedChain<M>[] {
  const rest = result?.type === 'voted' ? [...result.ballots] : []
  return (rest.length === 0 ? [] : chains).map(({ seq, members }) => {
    const id = { session, seq }
    const ballots = rest.splice(0, members.length).filter(isYes)
    if (ballots.length === 0) return { id }
    const votedOf = (member: M, i: number) =>
      member.parts.map((part): [Part, Vote] => {
        const vote = ballots[i]?.find(({ group }) => group === part.group)
        if (vote !== undefined) return [part, vote]
        throw new Violation(`chain ${seq} has passed without a vote of group ${part.group}`)
      })
    return { id, members: members.map((member, i) => ({ ...member, voted: votedOf(member, i) })) }
  })
}
