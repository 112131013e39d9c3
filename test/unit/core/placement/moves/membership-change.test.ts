import { expect, test } from 'vitest'
import type { Member } from '../../../../../src/base/protocol/cluster/map.ts'
import {
  isSettled,
  MembershipChanger,
  nextStep
} from '../../../../../src/core/placement/moves/membership-change.ts'
import { enterJoint } from '../../../../../src/core/raft/configuration.ts'
import type { Configuration } from '../../../../../src/core/raft/types.ts'
import type { NodeReplicas } from '../../../../../src/core/replication/node-replicas.ts'

// One example for each kind of membership step and each reason to wait.

/**
 * Parses `1a 2b 3c?`: replica ids with their nodes. A question mark denotes a learner. The nodes
 * `a` and `A` are on one machine, and `a` and `aa` are in one zone.
 */
const read = (text: string): Member[] =>
  text.split(' ').map((word) => ({
    replica: Number.parseInt(word, 10),
    node: word.replace(/\d+|\?/g, ''),
    voter: !word.endsWith('?')
  }))

const show = (members: readonly Member[]): string =>
  members.map(({ replica, node, voter }) => `${replica}${node}${voter ? '' : '?'}`).join(' ')

/** Shows a joint configuration as its outgoing and incoming voters: `1 2 3 > 1 2 4`. */
const showStep = ({ members, joint }: Configuration): string =>
  joint === undefined
    ? show(members)
    : `${[...joint.outgoing].sort().join(' ')} > ${joint.incoming.join(' ')}`

interface Situation {
  readonly has: string
  /** If set, the group is in a joint configuration from the voters of `has` to these. */
  readonly incoming?: readonly number[]
  readonly wants: string
  /** Default 1. */
  readonly leader?: number
  readonly silent?: readonly number[]
  readonly damaged?: string
  readonly unverified?: string
  readonly stalled?: string
  /** Match index by replica. The default is the last index, 1,000; the configuration is at 900. */
  readonly match?: Readonly<Record<number, number>>
}

function stepOf(situation: Situation): string {
  const { has, incoming, wants, leader = 1, silent = [], damaged = '', match = {} } = situation
  const status = {
    self: leader,
    configuration: incoming ? enterJoint(read(has), incoming) : { members: read(has) },
    configurationIndex: 900,
    commit: 990,
    lastIndex: 1_000,
    isDamaged: (node: string) => damaged.includes(node),
    isVerified: (node: string) => !situation.unverified?.includes(node),
    isWorking: (node: string) => !situation.stalled?.includes(node),
    machineOf: (node: string) => node.toLowerCase(),
    zoneOf: (node: string) => node.toLowerCase().charAt(0),
    progress: (replica: number) => {
      if (replica === leader) return undefined
      const reached = match[replica] ?? 1_000
      const recentActive = !silent.includes(replica)
      return { match: reached, next: reached + 1, state: 'replicate', recentActive } as const
    }
  }
  const step = nextStep(status, read(wants), { nextReplica: 10 })
  if (step === undefined) return 'waits'
  return step.type === 'transfer' ? `to ${step.to}` : showStep(step.configuration)
}

type Case = readonly [string, Situation, string]

const MOVE = { has: '1a 2b 3c 4d?', wants: '1a 2b 4d' }
const TWO_MOVES = { has: '1a 2b 3c 4d? 5e?', wants: '1a 4d 5e' }
const LEADER_LEAVES = { has: '4d? 2b 3c 1a', incoming: [4, 2, 3], wants: '4d 2b 3c' }

const SHRINK = { has: '1a 2b 3c 4d 5e', wants: '1a 2b 3c' }

const JOINT_CASES: readonly Case[] = [
  ['does nothing when settled', { has: '1a 2b 3c', wants: '3c 1a 2b' }, 'waits'],
  ['adds new replicas as learners', { has: '1a', wants: '1a 2b 3c' }, '1a 2b? 3c?'],
  ['removes surplus learners', { has: '1a 2b? 3c', wants: '1a 3c' }, '1a 3c'],
  ['keeps a voter that the map adds back', { has: '1a 2b 3c', wants: '1a 2b 7c' }, 'waits'],
  ['replaces a live voter in one change', MOVE, '1 2 3 > 1 2 4'],
  ['replaces a dead voter in one change', { ...MOVE, silent: [3] }, '1 2 3 > 1 2 4'],
  ['replaces two voters in one change', TWO_MOVES, '1 2 3 > 1 4 5'],
  ['grows in one change', { has: '1a 2b? 3c?', wants: '1a 2b 3c' }, '1 > 1 2 3'],
  ['shrinks in one change', { has: '1a 2b 3c 4d 5e', wants: '1a 2b 3c' }, '1 2 3 4 5 > 1 2 3'],
  ['shrinks only after a verification', { ...SHRINK, unverified: 'b' }, 'waits'],
  [
    'shrinks beside a stalled node',
    { ...SHRINK, unverified: 'b', stalled: 'b' },
    '1 2 3 4 5 > 1 2 3'
  ],
  ['shrinks only to a verified majority', { ...SHRINK, unverified: 'bc', stalled: 'bc' }, 'waits'],
  ['shrinks only after a repair', { has: '1a 2b 3c', wants: '1a 2b', damaged: 'b' }, 'waits'],
  ['waits for a lagging learner', { ...MOVE, match: { 4: 899 } }, 'waits'],
  ['waits for a damaged learner', { ...MOVE, damaged: 'd' }, 'waits'],
  [
    'does not grow to two voters first',
    { has: '1a 2b? 3c?', wants: '1a 2b 3c', silent: [3] },
    'waits'
  ],
  ['waits for all learners', { ...TWO_MOVES, match: { 5: 0 } }, 'waits'],
  [
    'waits for a majority of the new voters',
    { has: '1a 2b 3c 4d 5e', wants: '1a 2b 3c', silent: [2, 3] },
    'waits'
  ],
  [
    'replaces a dead voter while another learner lags',
    { ...TWO_MOVES, silent: [3], match: { 5: 0 } },
    '1 2 3 > 1 4 2'
  ],
  [
    'does not put a second voter into a zone for that',
    { has: '1a 2b 3c 4bb? 5e?', wants: '1a 4bb 5e', silent: [3], match: { 5: 0 } },
    'waits'
  ],
  [
    'replaces a dead voter within its zone',
    { has: '1a 2b 3c 4bb? 5e?', wants: '1a 4bb 5e', silent: [2], match: { 5: 0 } },
    '1 2 3 > 1 4 3'
  ],
  [
    'adds a third voter while another learner lags',
    { has: '1a 2b 4d? 5e?', wants: '1a 2b 4d 5e', silent: [5] },
    '1 2 > 1 2 4'
  ],
  ['replaces its leader', { has: '1a 2b?', wants: '2b' }, '1 > 2'],
  ['keeps its only intact voter', { has: '1a 2b 3c', wants: '2b', damaged: 'b' }, 'waits'],
  ['lets Raft leave a joint configuration', { ...MOVE, incoming: [1, 2, 4] }, 'waits'],
  ['hands over to the first incoming voter', LEADER_LEAVES, 'to 4'],
  ['hands over whatever the map says', { ...LEADER_LEAVES, wants: '1a 2b 3c' }, 'to 4'],
  [
    'prefers a successor with all committed entries',
    { ...LEADER_LEAVES, match: { 4: 980 } },
    'to 2'
  ],
  ['skips a damaged successor', { ...LEADER_LEAVES, damaged: 'd' }, 'to 2'],
  [
    'returns to its old voters if all new ones are damaged',
    { ...LEADER_LEAVES, damaged: 'bcd' },
    '2b 3c 1a'
  ],
  [
    'ignores a map that is older than its members',
    { has: '1a 2b 10d', wants: '1a 2b 3c' },
    'waits'
  ],
  ['keeps a damaged voter', { has: '1a 2b 3c', wants: '1a 2b 7c', damaged: 'c' }, 'waits'],
  [
    'drops a replacement from before the upgrade',
    { has: '1a 2b 7c? 3c', wants: '1a 2b 7c', damaged: 'c' },
    '1a 2b 3c'
  ]
]

test.each(JOINT_CASES)('a group %s', (_, situation, expected) => {
  expect(stepOf(situation)).toBe(expected)
})

test('a group is settled when exactly the desired members vote', () => {
  const settled = (has: string, wants: string): boolean =>
    isSettled({ members: read(has) }, read(wants))
  expect(settled('1a 2b', '2b 1a')).toBe(true)
  expect(settled('1a 2b', '1a 7b')).toBe(true)
  expect(settled('1a 2b?', '1a 2b')).toBe(false)
  expect(settled('1a 2b 3c', '1a 2b')).toBe(false)
  expect(settled('1a 3c', '1a 2b')).toBe(false)
  expect(isSettled(enterJoint(read('1a 2b?'), [1, 2]), read('1a 2b'))).toBe(false)
})

/** The leader of a group with the committed configuration `has` and the placement `wants`. */
function leaderOf(has: string, wants: string) {
  const raft = { configuration: { members: read(has) }, configurationIndex: 1, commit: 1 }
  const locations = { placement: { members: read(wants) } }
  const replica = { group: 1, isLeader: true, clusterVersion: 2, raft, locations }
  const damaged = new Set<string>()
  const nodeReplicas = { logs: () => [replica] } as unknown as NodeReplicas
  const changer = new MembershipChanger({
    nodeReplicas,
    isWorking: () => true,
    isVerified: () => true,
    isDamaged: (node) => damaged.has(node)
  })
  return { raft, locations, damaged, isMoving: () => changer.moving.length > 0 }
}

test('a settled group moves again when its placement changes', () => {
  const { locations, isMoving } = leaderOf('1a 2b', '1a 2b')
  expect(isMoving()).toBe(false)
  locations.placement = { members: read('1a 3c') }
  expect(isMoving()).toBe(true)
})

test('a settled group moves again when its configuration changes', () => {
  const { raft, isMoving } = leaderOf('1a 2b', '1a 2b')
  expect(isMoving()).toBe(false)
  raft.configuration = { members: read('1a 2b 3c?') }
  expect(isMoving()).toBe(true)
})
