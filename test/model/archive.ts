import type { Model } from './explore.ts'

// Two writers of one archive, with retention of one full backup. Each request to the store is a
// step of its own, and a writer may be paused or restarted between any two.

export const RULES = {
  /** A file is created only if its name is free. */
  createsExclusively: true,
  /**
   * After creating a file, a writer looks for a later full backup, which may have freed the name.
   */
  checksForLaterFull: true,
  /** A file before the newest full backup is never taken for the end of the chain. */
  ignoresFilesBeforeFull: true,
  /** Changes that the source has dropped become a file of the chain. */
  recordsGaps: true,
  /** Retention counts only full backups that are complete. */
  prunesAfterFull: true
}

export const FORKED = 'a file after the newest full backup is not on its chain'
export const LOST = 'the newest restorable moment went back'

interface Link {
  readonly until: number
  readonly fullAt: number
  readonly isGap: boolean
}

type Writer =
  | { readonly phase: 'listing' }
  | { readonly phase: 'reading'; readonly last: number }
  | { readonly phase: 'checking'; readonly last: number; readonly head: Link }
  | { readonly phase: 'following'; readonly head: Link }

interface State {
  /** By the stamp after which they begin. */
  readonly changes: readonly (Link | null)[]
  readonly fulls: readonly number[]
  /** The full backups that are being written. */
  readonly uploads: readonly number[]
  /** Some writer is deleting the files before this stamp. */
  readonly pruneBefore: number
  readonly writers: readonly Writer[]
  /** The newest moment that was ever restorable. */
  readonly best: number
}

type To = (label: string, change: Partial<State>) => void

const LISTING: Writer = { phase: 'listing' }
const newestFull = ({ fulls }: State): number => Math.max(0, ...fulls)
const adding = (all: readonly number[], one: number) => [...new Set([...all, one])].sort()

/** The stamps on the chain from the newest full backup. */
function chainOf(state: State, crossesGaps: boolean): number[] {
  const chain = [newestFull(state)]
  for (;;) {
    const link = state.changes[chain.at(-1) as number]
    if (!link || (link.isGap && !crossesGaps)) return chain
    chain.push(link.until)
  }
}

const restorable = (state: State): number => Math.max(...chainOf(state, false))

export function archiveModel(rules: typeof RULES, stamps: number): Model<State> {
  const changes = [{ until: 1, fullAt: 1, isGap: true }, ...Array(stamps - 1).fill(null)]
  const writers = [LISTING, LISTING]
  return {
    initial: { changes, fulls: [], uploads: [], pruneBefore: 0, writers, best: 0 },
    key: (state) =>
      JSON.stringify({ ...state, writers: state.writers.map((one) => JSON.stringify(one)).sort() }),
    steps(state, next) {
      const to: To = (label, change) => {
        const after = { ...state, ...change }
        next(label, { ...after, best: Math.max(state.best, restorable(after)) })
      }
      for (const i of state.writers.keys()) writerSteps(rules, state, i, to)
      backgroundSteps(rules, state, to)
    },
    violations(state) {
      const chain = chainOf(state, true)
      const isForked = state.changes.some(
        (link, after) => link && after >= newestFull(state) && !chain.includes(after)
      )
      return [...(isForked ? [FORKED] : []), ...(restorable(state) < state.best ? [LOST] : [])]
    },
    probes: (state) => [
      ...(state.changes.some(
        (link, after) => link && after < newestFull(state) && link.until > newestFull(state)
      )
        ? ['a deleted name is used again']
        : []),
      ...(state.uploads.some((at) => at < state.pruneBefore) ? ['a full backup is overtaken'] : [])
    ]
  }
}

function writerSteps(rules: typeof RULES, state: State, i: number, to: To): void {
  const writer = state.writers[i] as Writer
  const become = (label: string, next: Writer, change?: Partial<State>): void =>
    to(`writer ${i} ${label}`, { ...change, writers: state.writers.with(i, next) })
  become('restarts', LISTING)
  if (writer.phase === 'listing') {
    become('lists', { phase: 'reading', last: state.changes.findLastIndex(Boolean) })
  } else if (writer.phase === 'reading') {
    const head = state.changes[writer.last]
    if (head) become('reads the last file', { phase: 'checking', last: writer.last, head })
  } else if (writer.phase === 'checking') {
    const full = newestFull(state)
    const isBehind = rules.ignoresFilesBeforeFull && full > writer.last
    const head = isBehind ? { until: full, fullAt: full, isGap: false } : writer.head
    become('lists the full backups', { phase: 'following', head })
  } else {
    const { until: last, fullAt } = writer.head
    if (newestFull(state) < fullAt)
      become(`begins full ${fullAt}`, writer, { uploads: adding(state.uploads, fullAt) })
    if (rules.createsExclusively && state.changes[last]) return
    for (const head of successors(writer.head, state.changes.length)) {
      const isWritten = rules.recordsGaps || !head.isGap
      const next: Writer = rules.checksForLaterFull
        ? { phase: 'checking', last, head }
        : { phase: 'following', head }
      const changes = isWritten ? state.changes.with(last, head) : state.changes
      become(`creates ${last}: ${JSON.stringify(head)}`, next, { changes })
    }
  }
}

function* successors(head: Link, stamps: number): Generator<Link> {
  for (let until = head.until + 1; until <= stamps; until++) {
    yield { until, fullAt: head.fullAt, isGap: false }
    yield { until, fullAt: until, isGap: false }
    yield { until, fullAt: until, isGap: true }
  }
}

function backgroundSteps(rules: typeof RULES, state: State, to: To): void {
  const { changes, fulls, uploads, pruneBefore } = state
  for (const at of uploads) {
    const others = uploads.filter((other) => other !== at)
    to(`full ${at} is complete`, { fulls: adding(fulls, at), uploads: others })
  }
  const counted = rules.prunesAfterFull ? fulls : [...fulls, ...uploads]
  to('retention lists', { pruneBefore: Math.max(pruneBefore, ...counted) })
  for (let at = 1; at < pruneBefore; at++) {
    if (fulls.includes(at)) to(`deletes full ${at}`, { fulls: fulls.filter((one) => one !== at) })
    else if (changes[at]) to(`deletes changes ${at}`, { changes: changes.with(at, null) })
  }
}
