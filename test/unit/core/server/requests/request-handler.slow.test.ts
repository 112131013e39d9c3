import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { encodeCommand, type Operation } from '../../../../../src/base/protocol/commands/command.ts'
import type { Request } from '../../../../../src/base/protocol/links/request.ts'
import { RETIRED, type ReplyContent } from '../../../../../src/core/replication/replies.ts'
import type { StateLimits } from '../../../../../src/core/state/state-limits.ts'
import type { SimulatedNode } from '../../../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../../../src/testing/simulation/simulator.ts'
import { SimulatedCluster } from '../../../../support/simulation/simulated-cluster.ts'

// Goal: only nodes may send internal commands. Otherwise a client could decide the transactions of
// other clients or expire their locks.

const GROUP = 1
const SESSION = '0123456789abcdef0123456789abcdef'
const PUT = { type: 'put', key: utf8('key'), value: utf8('value') } as const
const work = { checks: [], writes: [PUT] }

const STEPS: readonly Operation[] = [
  { type: 'create', others: [2], work },
  { type: 'prepare', anchor: 2, anchorKnownApplied: 0, work },
  { type: 'commit', term: 1, votes: [] },
  { type: 'decide', votes: [], work },
  { type: 'decline', why: 'moved' },
  { type: 'abort', why: 'ended', knownApplied: 0 },
  { type: 'resolve', committed: true },
  { type: 'evict-sessions', index: 1, sessions: [SESSION] },
  { type: 'forget', transactions: [{ session: SESSION, seq: 1 }] },
  { type: 'expire', entries: [{ key: utf8('key'), isInternal: false, number: 1, renewals: 0 }] },
  {
    type: 'checkpoint-locks',
    entries: [{ key: utf8('key'), isInternal: false, number: 1, renewals: 0, remainingMs: 0 }]
  }
]

interface Fixture {
  readonly cluster: SimulatedCluster
  readonly leader: SimulatedNode
  readonly other: SimulatedNode
}

function formCluster(stateLimits: Partial<StateLimits> = {}): Fixture {
  const shape = { nodes: 3, replicas: 3, partitions: 2, clients: 1, limits: {}, stateLimits }
  const cluster = new SimulatedCluster(new Simulator('door'), shape)
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  const isLeader = ({ server }: SimulatedNode): boolean =>
    server?.nodeReplicas.get(GROUP)?.isLeader === true
  const leader = cluster.nodes.find(isLeader)
  const other = cluster.nodes.find((node) => !isLeader(node))
  if (leader === undefined || other === undefined) throw new Error('the group has no leader')
  return { cluster, leader, other }
}

/** The first command of `session`. */
function firstRequest(session: string, operation: Operation, { server }: SimulatedNode): Request {
  const map = server?.view()?.map
  const knownApplied = server?.nodeReplicas.get(GROUP)?.state.applied.index ?? 0
  const command = { session, seq: 1, ackedUpTo: 0, knownApplied, operation }
  return {
    id: 1,
    kind: 'mutate',
    clusterId: map?.clusterId ?? '',
    group: GROUP,
    epoch: map?.epoch ?? 0,
    timeoutMs: 2_000,
    consistency: 'strong',
    minApplied: 0,
    principal: '',
    trace: '',
    body: encodeCommand(command)
  }
}

/** Returns the leader's reply, or undefined if the request is still in progress. */
function answerTo(operation: Operation, from: 'a client' | 'a node'): ReplyContent | undefined {
  const { cluster, leader, other } = formCluster()
  const request = firstRequest(SESSION, operation, leader)
  let reply: ReplyContent | undefined
  leader.server?.requestHandler.handle(
    from === 'a node' ? other.name : 'stranger',
    request,
    (answer) => {
      reply = answer
    }
  )
  if (from === 'a client') cluster.run(2_500)
  return reply
}

test.each(STEPS)('rejects $type from a client', (operation) => {
  expect(answerTo(operation, 'a client')).toMatchObject({
    outcome: 'rejected',
    code: 'invalid_argument',
    message: expect.stringContaining('only nodes')
  })
})

test.each(STEPS)('admits $type from a node, unless it is retired', (operation) => {
  const isRetired = ['create', 'prepare', 'commit', 'decide'].includes(operation.type)
  expect(answerTo(operation, 'a node')).toBe(isRetired ? RETIRED : undefined)
})

test('an old epoch is rejected only by a node without a replica of the group', () => {
  const { cluster, leader } = formCluster()
  const request = { ...firstRequest(SESSION, PUT, leader), epoch: 0 }
  const answers: string[] = []
  for (const group of [GROUP, 99]) {
    leader.server?.requestHandler.handle('stranger', { ...request, group }, ({ code, outcome }) => {
      answers.push(code || outcome)
    })
    cluster.run(500)
  }
  expect(answers).toEqual(['ok', 'wrong_epoch'])
})

test('admits puts and transactions from a client', () => {
  const part = { ...work, group: GROUP, knownApplied: 0 }
  const transact = { type: 'transact', parts: [part] } as const
  for (const operation of [PUT, transact] as const) {
    expect(answerTo(operation, 'a client')).toMatchObject({ outcome: 'ok' })
  }
})

test('clients cannot use up the sessions reserved for nodes', () => {
  const { cluster, leader, other } = formCluster({ sessionsMax: 20 })
  const write = (from: string, number: number): string => {
    let code = 'no answer'
    const session = number.toString(16).padStart(32, '0')
    leader.server?.requestHandler.handle(from, firstRequest(session, PUT, leader), (answer) => {
      code = answer.code
    })
    cluster.run(100)
    return code
  }
  const codes = Array.from({ length: 20 }, (_, i) => write(`client ${i}`, i + 1))
  expect(codes.lastIndexOf('')).toBeGreaterThan(10)
  expect(codes.slice(-2)).toEqual(['overloaded', 'overloaded'])
  expect(write('client 0', 1)).toBe('')
  expect(write(other.name, 100)).toBe('')
})
