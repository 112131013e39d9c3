import type { Raft } from '../../../src/core/raft/raft.ts'
import type { Entry, Ready } from '../../../src/core/raft/types.ts'

type Leader = Pick<Raft, 'configuration' | 'snapshotMetadataAt'>
type Change = 'learner' | 'joint' | 'final'

/** What the configuration entries among `entries` do. */
function changesIn(raft: Leader, entries: readonly Entry[]): readonly Change[] {
  return entries.flatMap(({ kind, index }): Change[] => {
    const configuration = raft.snapshotMetadataAt(index)?.configuration
    if (kind !== 'configuration' || configuration === undefined) return []
    if (configuration.joint !== undefined) return ['joint']
    return configuration.members.every(({ voter }) => voter) ? ['final'] : ['learner']
  })
}

const appends =
  (change: Change) =>
  (raft: Leader, { entries }: Ready) =>
    changesIn(raft, entries).includes(change)
const commits =
  (change: Change) =>
  (raft: Leader, { committed }: Ready) =>
    changesIn(raft, committed).includes(change)
const hasLearner = ({ configuration }: Leader): boolean =>
  configuration.members.some(({ voter }) => !voter)

/** The steps of a move, as its leader takes them. */
const STEPS = {
  'appends a learner': appends('learner'),
  'commits the learner': commits('learner'),
  'sends the snapshot': (raft, { snapshotsNeeded }) =>
    hasLearner(raft) && snapshotsNeeded.length > 0,
  'confirms the new voters': (raft, { entries }) =>
    hasLearner(raft) && entries.some(({ kind }) => kind === 'empty'),
  'appends the joint configuration': appends('joint'),
  'commits the joint configuration': commits('joint'),
  'hands over to a new voter': ({ configuration }, { messages }) =>
    configuration.joint !== undefined && messages.some(({ type }) => type === 'timeout-now'),
  'appends the final configuration': appends('final'),
  'commits the final configuration': commits('final')
} satisfies Record<string, (raft: Leader, ready: Ready) => boolean>

type MoveStep = keyof typeof STEPS
export const MOVE_STEPS = Object.keys(STEPS) as readonly MoveStep[]

export interface KillOrder {
  readonly step: MoveStep
  readonly pids: readonly number[]
}

export const isAtStep = (step: MoveStep, raft: Leader, ready: Ready): boolean =>
  STEPS[step](raft, ready)
