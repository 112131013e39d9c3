import { probe } from '../../base/platform/code-probe.ts'
import type { Member } from '../../base/protocol/cluster/map.ts'
import type { ReplicaId } from '../../base/protocol/ids.ts'
import { becomeFollower, type Core, send } from './core.ts'
import { UNKNOWN_INDEX } from './loss.ts'
import type { Message } from './types.ts'

/*
 * A replica that may have lost a term or a vote asks all other members for their terms, and
 * continues above the highest. Whoever led or campaigned in a lost term had stored that term first.
 * A majority of answers is not enough: it may lack a candidate that still counts the lost vote.
 *
 * The question is a pre-vote for term 0, which every version refuses with its own term.
 */

/** `planned` may have members that only the lost entries had added. */
export function tickTermRecovery(core: Core, planned: readonly Member[]): void {
  const awaited = awaitedMembers(core, planned)
  if (awaited.length === 0) return finish(core)
  if (core.electionElapsed++ % core.options.heartbeatTicks !== 0) return
  const question = { from: core.self, term: 0, lastIndex: 0, lastTerm: 0, transfer: false }
  for (const to of awaited) send(core, { type: 'pre-vote', to, ...question })
}

/** A node has one replica of a group, so a member's answer rules out another on its node. */
export function awaitedMembers(core: Core, planned: readonly Member[]): readonly ReplicaId[] {
  const { members } = core.log.configurations.active
  const answered = members.filter(({ replica }) => core.excusedMembers.get(replica) === 'answered')
  const added = planned.filter(({ node }) => !answered.some((member) => member.node === node))
  const ids = new Set([...members, ...added].map(({ replica }) => replica))
  return [...ids].filter((id) => !core.excusedMembers.has(id))
}

/** Other replicas may be asking too, so they get the highest term that this one knows. */
export function receiveDuringTermRecovery(core: Core, { type, from, term }: Message): void {
  if (type === 'pre-vote') {
    const refusal = { from: core.self, to: from, term: core.term, rejected: true }
    send(core, { type: 'pre-vote-reply', ...refusal })
  } else if (type === 'pre-vote-reply') {
    if (term > core.term) becomeFollower(core, term, 0)
    core.excusedMembers.set(from, 'answered')
  }
}

function finish(core: Core): void {
  const { loss, term } = core
  if (loss === undefined) return
  probe('raft: recovers a lost term from the other members')
  const lastTerm = loss.lastIndex === UNKNOWN_INDEX ? Math.max(term, loss.lastTerm) : loss.lastTerm
  core.loss = { ...loss, isTermLost: false, lastTerm }
  becomeFollower(core, Math.max(term, lastTerm) + 1, 0)
}
