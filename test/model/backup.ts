import { roundsModel } from './commit-rounds.ts'
import {
  RULES as COMMIT_RULES,
  partitionOf,
  type Scenario,
  type State
} from './commit-rounds-state.ts'
import type { Model } from './explore.ts'

/*
 * Models a backup beside the transaction of `commit-rounds.ts`. BEGIN makes the cut of one group, and
 * CONFIRM succeeds if the group has not changed since. Writes are not paused, because safety must
 * not depend on that. A change that will fail a CONFIRM starts the backup again at once.
 */

/** Tests disable each rule to show that the backup then has part of a transaction. */
export const RULES = {
  /** CONFIRM fails if the group has changed since its cut. */
  confirmDetectsChange: true,
  /** No group gets CONFIRM before all have answered BEGIN. */
  confirmsAfterAllCuts: true,
  /** A commit in one entry counts as a change of every group, and not only of the anchor. */
  oneEntryChangesAll: true,
  /** An intent is included if its transaction had a committed record at the anchor's cut. */
  includesCommittedIntents: true
}

export type Rules = Readonly<Record<keyof typeof RULES, boolean>>

export const PARTIAL = 'a backup has part of a transaction'

interface Cut {
  readonly applied: number
  /** The chain that has an intent here. */
  readonly intent: number | undefined
  /** The chains that the group's records list as committed. */
  readonly committed: readonly number[]
  readonly isConfirmed: boolean
}

interface BackupState {
  readonly commit: State
  /** Indexed by group. */
  readonly cuts: readonly (Cut | undefined)[]
}

export function backupModel(rules: Rules, scenario: Scenario): Model<BackupState> {
  const inner = roundsModel(COMMIT_RULES, scenario)
  const noCuts = inner.initial.partitions.map(() => undefined)
  const valuesOf = ({ cuts }: BackupState): readonly number[] => {
    if (!cuts.every((cut): cut is Cut => cut?.isConfirmed === true)) return []
    const committed = rules.includesCommittedIntents ? cuts.flatMap((cut) => cut.committed) : []
    return cuts.map(
      ({ applied, intent }) => applied + Number(committed.some((id) => id === intent))
    )
  }
  return {
    initial: { commit: inner.initial, cuts: noCuts },
    key: ({ commit, cuts }) => inner.key(commit) + cuts.map(keyOf).join(),
    steps(state, to) {
      const { commit, cuts } = state
      if (valuesOf(state).length > 0) return
      inner.steps(commit, (label, next) => {
        if (next === commit) return
        const isAnchorOnly = label.includes('one entry') && !rules.oneEntryChangesAll
        const fails = (cut: Cut | undefined, at: number): boolean =>
          cut?.isConfirmed === false &&
          (at === 0 || !isAnchorOnly) &&
          keyOf(cutOf(next, at)) !== keyOf(cutOf(commit, at))
        to(label, {
          commit: next,
          cuts: rules.confirmDetectsChange && cuts.some(fails) ? noCuts : cuts
        })
      })
      const mayConfirm = !cuts.includes(undefined) || !rules.confirmsAfterAllCuts
      for (const [at, cut] of cuts.entries()) {
        if (cut === undefined) to(`cut ${at}`, { commit, cuts: cuts.with(at, cutOf(commit, at)) })
        else if (mayConfirm && !cut.isConfirmed)
          to(`confirm ${at}`, { commit, cuts: cuts.with(at, { ...cut, isConfirmed: true }) })
      }
    },
    violations: (state) => (new Set(valuesOf(state)).size > 1 ? [PARTIAL] : []),
    probes(state) {
      const [value] = valuesOf(state)
      if (value === undefined) return []
      if (value === 0) return ['without the transaction']
      return [
        state.cuts.some((cut) => cut?.intent !== undefined)
          ? 'with an intent'
          : 'with the transaction'
      ]
    }
  }
}

/** Partition 0 is the anchor of all rounds. */
function cutOf(state: State, at: number): Cut {
  const { value, intent } = partitionOf(state, at)
  const recorded = state.chains.flatMap(({ stored }, id) => (stored === 'record' ? id : []))
  const committed = at === 0 ? recorded : []
  return { applied: value.length, intent: intent?.owner, committed, isConfirmed: false }
}

function keyOf(cut: Cut | undefined): string {
  return cut ? `${cut.applied}|${cut.intent}|${cut.committed}|${+cut.isConfirmed}` : ''
}
