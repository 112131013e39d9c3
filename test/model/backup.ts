import { commitModel } from './commit.ts'
import {
  RULES as COMMIT_RULES,
  FIRST,
  type Group,
  type Scenario,
  type State
} from './commit-state.ts'
import type { Model } from './explore.ts'

/*
 * Models a backup beside the transaction of `commit.ts`. BEGIN makes the cut of one group, and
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
  readonly hasIntent: boolean
  /** Whether the group has the transaction's committed record. */
  readonly isCommitted: boolean
  readonly isConfirmed: boolean
}

interface BackupState {
  readonly commit: State
  /** Indexed by group. */
  readonly cuts: readonly (Cut | undefined)[]
}

export function backupModel(rules: Rules, scenario: Scenario): Model<BackupState> {
  const inner = commitModel(COMMIT_RULES, scenario)
  const noCuts = inner.initial.groups.map(() => undefined)
  const valuesOf = ({ cuts }: BackupState): readonly number[] => {
    if (!cuts.every((cut): cut is Cut => cut?.isConfirmed === true)) return []
    const isCommitted = cuts[0]?.isCommitted === true && rules.includesCommittedIntents
    return cuts.map(({ applied, hasIntent }) => applied + (hasIntent && isCommitted ? 1 : 0))
  }
  return {
    initial: { commit: inner.initial, cuts: noCuts },
    key: ({ commit, cuts }) => inner.key(commit) + cuts.map(keyOf).join(),
    steps(state, to) {
      const { commit, cuts } = state
      if (valuesOf(state).length > 0) return
      inner.steps(commit, (label, next) => {
        if (next === commit) return
        const isAnchorOnly = label.startsWith('transact') && !rules.oneEntryChangesAll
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
      return [state.cuts.some((cut) => cut?.hasIntent) ? 'with an intent' : 'with the transaction']
    }
  }
}

function cutOf({ groups, records }: State, at: number): Cut {
  const { applied, part } = groups[at] as Group
  const isCommitted = at === 0 && records[FIRST]?.state === 'C'
  return {
    applied: applied[FIRST] ?? 0,
    hasIntent: part === FIRST,
    isCommitted,
    isConfirmed: false
  }
}

function keyOf(cut: Cut | undefined): string {
  return cut ? `${cut.applied}${+cut.hasIntent}${+cut.isCommitted}${+cut.isConfirmed}` : ''
}
