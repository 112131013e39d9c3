import { groupOf, type Part } from '../long-parts.ts'

export interface LastRun {
  readonly part: string
  /** Absent if the checkout was not a git repository. */
  readonly commit?: string | undefined
  readonly hasPassed: boolean
  /** How long it took, including the installation of its packages. */
  readonly seconds?: number
}

export interface Checkout {
  readonly commit: string | undefined
  /** The commit to compare with, for a part without a record. */
  readonly base?: string | undefined
  /** Where the rotation begins among the parts that have never run. */
  readonly offset: number
  /** The paths that now differ from `commit`, or by default from the base. Undefined if unknown. */
  changesSince(commit?: string): readonly string[] | undefined
}

export interface ScheduledPart {
  readonly name: string
  readonly reason: 'repeated' | 'touched' | 'rotation'
}

type Candidate = Pick<Part, 'name' | 'paths'>

/**
 * Orders the parts. CI runs at least two of them, and more as its time allows.
 *
 * A part that failed, or that ran on this commit, comes first: repeating a run must not hide a
 * failure. The parts whose paths have changed since they last passed precede the others. The second
 * place belongs to the part that has waited longest, so that every part runs whatever changes.
 * Mutants have no such turn: they run only after a change of their files.
 */
export function schedule(
  parts: readonly Candidate[],
  history: readonly LastRun[],
  checkout: Checkout
): ScheduledPart[] {
  const position = ({ name }: { name: string }) => history.findIndex(({ part }) => part === name)
  const byAge = rotate(interleave(parts), checkout.offset)
    .sort((a, b) => position(a) - position(b))
    .map((part) => ({
      name: part.name,
      reason: reasonFor(part, history[position(part)], checkout)
    }))
    .filter((part) => !isMutants(part) || part.reason !== 'rotation')
  const longestWaiting = byAge.filter((part) => !isMutants(part)).slice(0, 1)
  const { repeated = [], touched = [] } = Object.groupBy(byAge, ({ reason }) => reason)
  const failed = repeated.filter((part) => !history[position(part)]?.hasPassed)
  const first = [...failed, ...repeated, ...touched.slice(0, 1), ...longestWaiting]
  return [...new Set([...first, ...touched, ...byAge])]
}

/** A history has one run per part, the oldest first. */
export function withRun(history: readonly LastRun[], run: LastRun): LastRun[] {
  return [...history.filter(({ part }) => part !== run.part), run]
}

/** Keeps a part without a record touched, although `base` moves on before it has had its turn. */
export function withPostponed(
  history: readonly LastRun[],
  part: string,
  { base }: Checkout
): LastRun[] {
  const needsRecord = base !== undefined && !history.some((run) => run.part === part)
  return needsRecord ? [{ part, commit: base, hasPassed: true }, ...history] : [...history]
}

function reasonFor(
  part: Candidate,
  last: LastRun | undefined,
  { commit, changesSince }: Checkout
): ScheduledPart['reason'] {
  if (last?.hasPassed === false || (commit && last?.commit === commit)) return 'repeated'
  const changes = changesSince(last?.commit) ?? changesSince()
  return changes === undefined || isTouched(part, changes) ? 'touched' : 'rotation'
}

export const isTouched = ({ paths }: Candidate, changes: readonly string[]): boolean =>
  changes.some((file) => paths.some((path) => file.startsWith(path)))

const isMutants = (part: Pick<Part, 'name'>): boolean => groupOf(part) === 'mutants'

/** Spreads the mutants among the other parts, so that no run consists of them alone. */
function interleave(parts: readonly Candidate[]): Candidate[] {
  const kinds = Map.groupBy(parts, isMutants)
  return [...kinds.values()]
    .flatMap((kind) => kind.map((part, i) => ({ part, fraction: i / kind.length })))
    .sort((a, b) => a.fraction - b.fraction)
    .map(({ part }) => part)
}

function rotate<T>(items: readonly T[], offset: number): T[] {
  const start = offset % items.length
  return [...items.slice(start), ...items.slice(0, start)]
}
