import type { Operation } from '../../../../src/base/protocol/commands/command.ts'
import type { Ballot } from '../../../../src/base/protocol/commands/result.ts'
import { ROUND_SEQS } from '../../../../src/base/protocol/commit/round.ts'
import type { DecidedMember } from '../../../../src/base/protocol/commit/round-steps.ts'
import type { Check, Part } from '../../../../src/base/protocol/commit/transaction.ts'
import type { GroupId } from '../../../../src/base/protocol/ids.ts'
import type { DataOperation } from '../../../../src/base/protocol/keys/operation.ts'
import type { StateMachine } from '../../../../src/core/state/state-machine.ts'
import { SESSION } from '../../../support/state/fixture.ts'
import { LogFixture } from './log-fixture.ts'

// The rounds are in the default session of LogFixture, and their members in this one.
export const CLIENT = 'b'.repeat(32)
export const OF_CLIENT = { session: CLIENT }

export const part = (
  group: GroupId,
  writes: readonly DataOperation[],
  checks: readonly Check[] = []
): Part => ({ group, knownApplied: 1, checks, writes })

export const member = (
  seq: number,
  parts: readonly Part[],
  more?: Partial<DecidedMember>
): DecidedMember => ({
  ...{ session: CLIENT, seq, parts, predecessors: [], refusal: undefined },
  ...{ anchor: 1, ackedUpTo: 0, knownApplied: 1, idempotent: undefined, isSingleWrite: false },
  votes: [],
  ...more
})

/** The id of a chain. Rounds and chains are numbered from 1. */
export const chainId = (round: number, chain = 1) => ({
  session: SESSION,
  seq: round * ROUND_SEQS + chain
})

type Chains = readonly (readonly DecidedMember[])[]

const chainsOf = (round: number, chains: Chains) =>
  chains.map((members, i) => ({ seq: chainId(round, i + 1).seq, members }))

/** A log that gets the commands of rounds, whose anchor is partition 1. */
export class RoundFixture {
  readonly #fixture: LogFixture

  constructor(...groups: readonly GroupId[]) {
    this.#fixture = new LogFixture(...groups)
    this.#fixture.head = { time: 1_000, stamp: 1_000_000, clusterVersion: 7 }
  }

  get log(): LogFixture['log'] {
    return this.#fixture.log
  }

  get entries(): Uint8Array[] {
    return this.#fixture.entries
  }

  readonly run: LogFixture['run'] = (...args) => this.#fixture.run(...args)
  readonly text: LogFixture['text'] = (...args) => this.#fixture.text(...args)

  restart(): void {
    this.#fixture.log = this.#fixture.restarted()
  }

  pass(ms: number): void {
    const { head } = this.#fixture
    this.#fixture.head = { ...head, time: head.time + ms }
  }

  state(group: GroupId): StateMachine {
    return this.log.get(group) as StateMachine
  }

  /** The number of prepared parts in each partition. */
  get parts(): readonly number[] {
    return this.log.partitions.map(({ transactions }) => transactions.counts.parts)
  }

  /** Returns the ballots, or the result if there are none. */
  prepare(round: number, ...all: Chains): readonly Ballot[] {
    const chains = chainsOf(round, all)
    const operation = { type: 'prepare-round', anchor: 1, anchorKnownApplied: 1, chains } as const
    return this.#vote((round + 1) * ROUND_SEQS - 1, operation)
  }

  decide(round: number, ...chains: Chains): readonly Ballot[] {
    return this.#vote(round * ROUND_SEQS, { type: 'decide-round', chains: chainsOf(round, chains) })
  }

  resolve(round: number, ...all: readonly (readonly [GroupId, chain: number, boolean])[]): unknown {
    const parts = all.map(([group, chain, committed]) => {
      return { group, seq: chainId(round, chain).seq, committed }
    })
    return this.run(this.log.group, round * ROUND_SEQS, { type: 'resolve-round', stamp: 0, parts })
  }

  #vote(seq: number, operation: Operation): readonly Ballot[] {
    const result = this.run(this.log.group, seq, operation) as { ballots: readonly Ballot[] }
    return result.ballots ?? result
  }
}
