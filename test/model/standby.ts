import type { Model } from './explore.ts'

// A source and its standby, each with two partitions. A moment of the source is the number of its
// commits. Every step is oversized, and writes the two partitions in turn. Any process may stop
// for ever, or for so long that its command arrives after all others.

export const RULES = {
  /** Each write of a copier checks the revision of the cursor. */
  checksCursor: true,
  /** A promotion first returns an incomplete standby to its last whole moment. */
  returnsToWhole: true,
  /** A partition ignores a seal with an earlier epoch. */
  epochsRise: true,
  /** A seal is answered only once no transaction is prepared. */
  waitsForPrepared: true,
  /** A switch takes its last moment after it has sealed all partitions. */
  sealsAllFirst: true,
  /** A switch promotes only after it has changed the source's cursor, as a cancellation does. */
  handsOverFirst: true,
  /** A change of users names the epoch of the standby's map. */
  checksMapEpoch: true,
  /** A promotion raises that epoch. */
  fencesUsers: true
}

export const VIOLATIONS = {
  torn: 'a whole or open standby shows no moment',
  resealed: 'a promoted cluster is sealed again',
  lost: 'a switch loses a commit',
  both: 'both clusters accept writes',
  users: 'users go back, or are copied after a promotion'
}

export interface Scenario {
  readonly command: 'promote' | 'switch'
  readonly copies: 'keys' | 'users'
}

type Rules = typeof RULES

interface State {
  source: {
    epochs: [number, number]
    commits: number
    isPrepared: boolean
    phase: 'none' | 'handing-over' | 'handed-over' | 'promoting'
  }
  epochs: [number, number]
  data: [number, number]
  cursor: { revision: number; stamp: number; isIncomplete: boolean; isPromoting: boolean }
  users: { version: number; mapEpoch: number; areWrong: boolean }
  /** `seen` is the revision of the cursor, or the epoch of the map. */
  copiers: { line: number; seen: number; moment: number }[]
  operator: { line: number; last: number }
}

/** Changes a copy of the state. Returns false if it cannot run now. */
type Action = readonly [label: string, run: (state: State) => unknown]

const COMMITS_MAX = 2
const isOpen = (epoch: number): boolean => epoch % 2 === 0
const set = <T extends object>(target: T, fields: Partial<T>): T => Object.assign(target, fields)

export function standbyModel(rules: Rules, scenario: Scenario): Model<State> {
  const program = [...(scenario.command === 'switch' ? handOver(rules) : []), ...promotion(rules)]
  const copy = scenario.copies === 'keys' ? copyKeys : copyUsers
  const actions: Action[] = [
    ...SOURCE_ACTIONS,
    ...[0, 1].map((i): Action => [`copier ${i}`, (s) => copy(rules, s, s.copiers[i] as Copier)]),
    ['late seal', (s) => !rules.epochsRise && set(s, { epochs: [s.epochs[0], 1] })]
  ]
  return {
    initial: {
      source: { epochs: [0, 0], commits: 0, isPrepared: false, phase: 'none' },
      epochs: [1, 1],
      data: [0, 0],
      cursor: { revision: 0, stamp: 0, isIncomplete: false, isPromoting: false },
      users: { version: 0, mapEpoch: 0, areWrong: false },
      copiers: [0, 1].map(() => ({ line: 0, seen: 0, moment: 0 })),
      operator: { line: 0, last: 0 }
    },
    key: (state) => JSON.stringify(state),
    steps(state, to) {
      const own = program[state.operator.line]
      const text = JSON.stringify(state)
      for (const action of own ? [own, ...actions] : actions) {
        const next: State = JSON.parse(text)
        if (action === own) next.operator.line++
        if (action[1](next) !== false) to(action[0], next)
      }
    },
    violations: (state) => violationsOf(state, scenario),
    probes: ({ epochs, data, users }) =>
      epochs.every(isOpen) && data[0] + users.version === COMMITS_MAX
        ? ['promoted with all commits']
        : []
  }
}

type Copier = State['copiers'][number]

const SOURCE_ACTIONS: readonly Action[] = [
  [
    'prepare',
    ({ source }) =>
      isOpen(source.epochs[1]) && source.commits < COMMITS_MAX && set(source, { isPrepared: true })
  ],
  [
    'commit',
    ({ source }) =>
      source.isPrepared && set(source, { isPrepared: false, commits: source.commits + 1 })
  ],
  [
    'cancel the switch',
    ({ source }) =>
      source.phase === 'handing-over' && set(source, { phase: 'promoting', epochs: [2, 2] })
  ]
]

function copyKeys(rules: Rules, { source, cursor, data, epochs }: State, own: Copier): unknown {
  const line = own.line++
  if (line === 0)
    return !cursor.isPromoting && set(own, { seen: cursor.revision, moment: source.commits })
  if (line > 2 || epochs.some(isOpen) || (rules.checksCursor && own.seen !== cursor.revision))
    return false
  data[line - 1] = own.moment
  own.seen = ++cursor.revision
  return set(
    cursor,
    line === 1 ? { isIncomplete: true } : { isIncomplete: false, stamp: own.moment }
  )
}

/** Here each commit of the source is a change of its users. */
function copyUsers(rules: Rules, { source, cursor, users, epochs }: State, own: Copier): unknown {
  const line = own.line++
  if (line === 0) return set(own, { seen: users.mapEpoch })
  if (line === 1) return !cursor.isPromoting && set(own, { moment: source.commits })
  if (line > 2 || (rules.checksMapEpoch && own.seen !== users.mapEpoch)) return false
  users.areWrong ||= own.moment < users.version || epochs.some(isOpen)
  return set(users, { version: own.moment, mapEpoch: users.mapEpoch + 1 })
}

const handOver = (rules: Rules): readonly Action[] => [
  ['seal partition 0', ({ source }) => set(source, { epochs: [1, 0] })],
  [
    'take an early moment',
    (s) => rules.sealsAllFirst || set(s.operator, { last: s.source.commits })
  ],
  ['seal partition 1', ({ source }) => set(source, { epochs: [1, 1] })],
  [
    'begin',
    ({ source }) =>
      !(rules.waitsForPrepared && source.isPrepared) && set(source, { phase: 'handing-over' })
  ],
  [
    'take the last moment',
    (s) => !rules.sealsAllFirst || set(s.operator, { last: s.source.commits })
  ],
  ['catch up', ({ cursor, operator }) => !cursor.isIncomplete && cursor.stamp >= operator.last],
  [
    'hand over',
    ({ source }) =>
      !rules.handsOverFirst ||
      (source.phase === 'handing-over' && set(source, { phase: 'handed-over' }))
  ]
]

const promotion = (rules: Rules): readonly Action[] => [
  [
    'stop the copiers',
    ({ cursor }) => set(cursor, { isPromoting: true, revision: cursor.revision + 1 })
  ],
  [
    'return',
    (s) => !(rules.returnsToWhole && s.cursor.isIncomplete) || s.data.fill(s.cursor.stamp)
  ],
  [
    'fence the users',
    ({ users }) => set(users, { mapEpoch: users.mapEpoch + Number(rules.fencesUsers) })
  ],
  ['unseal partition 1', (s) => set(s, { epochs: [1, 2] })],
  ['unseal partition 0', (s) => set(s, { epochs: [2, s.epochs[1]] })]
]

function violationsOf(
  { source, epochs, data, cursor, users }: State,
  { command }: Scenario
): string[] {
  const isSwitched = command === 'switch' && epochs.some(isOpen)
  const holds: Record<keyof typeof VIOLATIONS, boolean> = {
    torn: (!cursor.isIncomplete || epochs.some(isOpen)) && data.some((one) => one !== cursor.stamp),
    resealed: isOpen(epochs[0]) && !isOpen(epochs[1]),
    lost: isSwitched && cursor.stamp < source.commits,
    both: isSwitched && source.epochs.some(isOpen),
    users: users.areWrong
  }
  return Object.entries(VIOLATIONS).flatMap(([name, text]) =>
    holds[name as keyof typeof holds] ? [text] : []
  )
}
