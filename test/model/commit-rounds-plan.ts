import {
  type Rules,
  type Scenario,
  sharesLog,
  transactionOf,
  union
} from './commit-rounds-state.ts'

export interface Chain {
  readonly id: number
  readonly round: number
  /** The anchor of its round. Its members may have others. */
  readonly anchor: number
  readonly members: readonly number[]
  readonly hasScanned: boolean
  /** The partitions that prepare it. */
  readonly prepared: readonly number[]
  /** The partitions whose parts DECIDE-ROUND evaluates and applies. */
  readonly local: readonly number[]
}

/** The partitions of one log, as the coordinator believes. Commands are addressed to `target`. */
export interface Participant {
  readonly target: number
  readonly partitions: readonly number[]
}

export interface Round {
  readonly id: number
  readonly chains: readonly Chain[]
  readonly participants: readonly Participant[]
}

/** Divides the work of each round among the logs, as its coordinator does. */
export function planRounds(rules: Rules, scenario: Scenario): readonly Round[] {
  let chainCount = 0
  return scenario.rounds.map(({ chains: memberLists, anchor = 0, layout = 0 }, round) => {
    const chains = memberLists.map((members): Chain => {
      const transactions = members.map((id) => transactionOf(scenario, id))
      const written = union(
        [],
        transactions.flatMap(({ writes }) => writes)
      )
      const hasScanned = transactions.some((one) => one.hasScanned)
      const local = written.filter(
        (at) => sharesLog(scenario, layout, at, anchor) && !(hasScanned && rules.scansPrepareAll)
      )
      const prepared = written.filter((at) => !local.includes(at))
      return { id: chainCount++, round, anchor, members, hasScanned, prepared, local }
    })
    const all = union(
      [],
      chains.flatMap(({ prepared }) => prepared)
    )
    const byLog = Map.groupBy(all, (at) => scenario.layouts[layout]?.[at])
    const participants = [...byLog.values()].map((partitions) => ({
      target: Math.min(...partitions),
      partitions
    }))
    return { id: round, chains, participants }
  })
}
