import type { Model } from './explore.ts'

/*
 * Models the stamps of two partitions, which begin in one log, split and merge again. Each has one
 * key. A transaction uses both, a client writes one and then the other, and a Redis write changes
 * pages of the participant in two chunks. That a transaction is decided once is left to
 * `commit-rounds.ts`, and that one log at a time writes a partition to `shared-logs.ts`.
 *
 * Leaders know as little as the rules allow: each entry has a new one, which has heard only the
 * message that causes the entry. Their clocks stand at 0, except that any one of them is far ahead.
 * Readers take each closed stamp as soon as it exists.
 */

const LATE = 'a change is at or below a closed stamp'
const TORN = 'a moment has part of a write'
export const DEPENDENCY = 'a moment has a write without an earlier use of its key'
const CLIENT_ORDER = "a moment has a client's write without its previous one"
const STUCK = 'a partition without pending writes is not closed'

/** Each rule, with the violation that it prevents. */
export const RULES = {
  entriesRise: LATE,
  splitHandsOver: LATE,
  mergeHandsOver: LATE,
  votesCarryStamps: LATE,
  clientsCarryStamps: CLIENT_ORDER,
  resolveHasCommitStamp: TORN,
  abortReturnsCommitStamp: TORN,
  resolveRaisesLog: DEPENDENCY,
  chunksShareStamp: TORN,
  partsHoldClosing: LATE,
  chunksHoldClosing: LATE
} as const

export type Rule = keyof typeof RULES

interface Scenario {
  /** What the transaction does in the participant. It always writes in the anchor. */
  readonly participant: 'reads' | 'writes'
  readonly without?: Rule
}

const ANCHOR = 0
const PARTICIPANT = 1
const FAST_CLOCK = 20
const CHUNKS = 2

type Partition = typeof ANCHOR | typeof PARTICIPANT
type Pair = [number, number]

interface State {
  layout: 'shared' | 'split' | 'released' | 'merged'
  /** The stamps of the first log and of the one that is split off. */
  logs: Pair
  /** For each partition, the highest closed stamp that it has reported. */
  closed: Pair
  /** For each key, the stamp of the last commit that has read or written it. */
  lastUse: Pair
  transaction: 'new' | 'prepared' | 'committed' | 'ended'
  /** These four stamps are 0 while they are not in use. */
  part: number
  record: number
  chunked: number
  client: number
  chunksLeft: number
  putsLeft: number
  hasClockJumped: boolean
  violation: string | undefined
}

interface Entry {
  readonly label: string
  readonly partition: Partition
  /** The stamp of the message that causes the entry. */
  readonly heard?: number
  /** Changes a copy of the state. */
  apply(next: State, stamp: number): void
}

export function stampsModel(scenario: Scenario): Model<State> {
  return {
    initial: {
      layout: 'shared',
      logs: [0, 0],
      closed: [0, 0],
      lastUse: [0, 0],
      transaction: 'new',
      part: 0,
      record: 0,
      chunked: 0,
      client: 0,
      chunksLeft: CHUNKS,
      putsLeft: 2,
      hasClockJumped: false,
      violation: undefined
    },
    key: (state) => Object.values(state).join(),
    steps(state, to) {
      if (state.violation !== undefined) return
      for (const entry of entriesOf(state, scenario)) {
        to(entry.label, applied(state, entry, 0, scenario))
        if (!state.hasClockJumped)
          to(`${entry.label} with a fast clock`, applied(state, entry, FAST_CLOCK, scenario))
      }
      if (state.layout !== 'merged') to(`end ${state.layout}`, withNextLayout(state, scenario))
    },
    violations(state) {
      if (state.violation !== undefined) return [state.violation]
      const isBehind = state.closed.some((closed, at) => closed < (state.lastUse[at] as number))
      return isBehind && state.part + state.chunked === 0 ? [STUCK] : []
    },
    probes: ({ layout, record, chunked }) => [
      ...(record > 0 ? [`a committed part while ${layout}`] : []),
      ...(chunked > 0 ? [`chunks while ${layout}`] : [])
    ]
  }
}

const logOf = ({ layout }: State, partition: Partition): 0 | 1 =>
  layout === 'split' || layout === 'released' ? partition : 0

function copyOf(state: State): State {
  const { logs, closed, lastUse } = state
  return { ...state, logs: [...logs], closed: [...closed], lastUse: [...lastUse] }
}

function applied(state: State, entry: Entry, clock: number, scenario: Scenario): State {
  const next = copyOf(state)
  const log = logOf(state, entry.partition)
  const previous = scenario.without === 'entriesRise' ? 0 : state.logs[log]
  next.logs[log] = Math.max(previous + 1, (entry.heard ?? 0) + 1, clock)
  next.hasClockJumped ||= clock > 0
  entry.apply(next, next.logs[log])
  return reportClosed(next, scenario)
}

function withNextLayout(state: State, scenario: Scenario): State {
  const next = copyOf(state)
  if (state.layout === 'shared') {
    next.layout = 'split'
    if (scenario.without !== 'splitHandsOver') next.logs[1] = state.logs[0]
  } else if (state.layout === 'split') next.layout = 'released'
  else {
    next.layout = 'merged'
    next.logs = [scenario.without === 'mergeHandsOver' ? state.logs[0] : Math.max(...state.logs), 0]
  }
  return reportClosed(next, scenario)
}

function reportClosed(next: State, { without }: Scenario): State {
  const pending = [
    without === 'partsHoldClosing' ? 0 : next.part,
    without === 'chunksHoldClosing' ? 0 : next.chunked
  ].filter((stamp) => stamp > 0)
  const closed = Math.min(next.logs[logOf(next, PARTICIPANT)], Math.min(...pending) - 1)
  next.closed = [Math.max(next.closed[0], next.logs[0]), Math.max(next.closed[1], closed)]
  return next
}

function use(next: State, partition: Partition, stamp: number, access = 'writes'): void {
  if (access === 'writes' && stamp <= next.closed[partition]) next.violation ??= LATE
  if (stamp <= next.lastUse[partition]) next.violation ??= DEPENDENCY
  next.lastUse[partition] = stamp
}

function entriesOf(state: State, scenario: Scenario): readonly Entry[] {
  const others = [...transactionEntries(state, scenario), ...clientEntries(state, scenario)]
  return [
    ...others.filter(({ partition }) => partition === ANCHOR || state.chunked === 0),
    ...chunkEntries(state, scenario)
  ].filter(({ partition }) => partition === ANCHOR || state.layout !== 'released')
}

function* transactionEntries(state: State, scenario: Scenario): Iterable<Entry> {
  const { without } = scenario
  if (state.transaction === 'new') {
    yield {
      label: 'PREPARE',
      partition: PARTICIPANT,
      apply: (next, part) => Object.assign(next, { transaction: 'prepared', part })
    }
    if (logOf(state, PARTICIPANT) === 0) yield oneEntryCommit(scenario)
  } else if (state.transaction === 'prepared') {
    yield {
      label: 'DECIDE',
      partition: ANCHOR,
      heard: without === 'votesCarryStamps' ? 0 : state.part,
      apply(next, record) {
        use(next, ANCHOR, record)
        Object.assign(next, { transaction: 'committed', record })
      }
    }
    yield { label: 'RESOLVE of an abort', partition: PARTICIPANT, apply: endTransaction }
  } else if (state.transaction === 'committed') {
    yield resolve('coordinator', without === 'resolveHasCommitStamp' ? 0 : state.record, scenario)
    yield resolve('resolver', without === 'abortReturnsCommitStamp' ? 0 : state.record, scenario)
  }
}

function oneEntryCommit({ participant }: Scenario): Entry {
  return {
    label: 'commit in one entry',
    partition: PARTICIPANT,
    apply(next, stamp) {
      use(next, ANCHOR, stamp)
      use(next, PARTICIPANT, stamp, participant)
      endTransaction(next)
    }
  }
}

function resolve(sender: string, carried: number, { participant, without }: Scenario): Entry {
  return {
    label: `RESOLVE by the ${sender}`,
    partition: PARTICIPANT,
    heard: without === 'resolveRaisesLog' ? 0 : carried,
    apply(next, stamp) {
      if (participant === 'writes' && (carried || stamp) !== next.record) next.violation = TORN
      use(next, PARTICIPANT, next.record, participant)
      endTransaction(next)
    }
  }
}

function endTransaction(next: State): void {
  Object.assign(next, { transaction: 'ended', part: 0, record: 0 })
}

function* clientEntries(state: State, { without }: Scenario): Iterable<Entry> {
  const partition = state.putsLeft === 2 ? PARTICIPANT : ANCHOR
  if (state.putsLeft === 0 || (partition === PARTICIPANT && state.part > 0)) return
  yield {
    label: `put in ${partition}`,
    partition,
    heard: without === 'clientsCarryStamps' ? 0 : state.client,
    apply(next, stamp) {
      use(next, partition, stamp)
      if (stamp <= state.client) next.violation ??= CLIENT_ORDER
      next.client = --next.putsLeft > 0 ? stamp : 0
    }
  }
}

function* chunkEntries({ chunksLeft, chunked }: State, { without }: Scenario): Iterable<Entry> {
  if (chunksLeft === 0) return
  const store = (next: State, stamp: number): void => {
    next.chunked = stamp
  }
  const changePages = (next: State, ofEntry: number): void => {
    const stamp = without === 'chunksShareStamp' ? ofEntry : chunked
    if (stamp <= next.closed[PARTICIPANT]) next.violation = LATE
    if (stamp !== chunked) next.violation = TORN
    if (--next.chunksLeft === 0) next.chunked = 0
  }
  yield chunked === 0
    ? { label: 'store the chunks', partition: PARTICIPANT, apply: store }
    : { label: 'apply a chunk', partition: PARTICIPANT, apply: changePages }
}
