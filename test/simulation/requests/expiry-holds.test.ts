import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { encodeCommand } from '../../../src/base/protocol/commands/command.ts'
import type { Priority } from '../../../src/base/protocol/commit/pessimistic-lock.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import { startCluster } from '../../support/simulation/cluster.ts'

// Goal: a commit gets a held key only if nobody has seen it expired, and no two holders deadlock.

const KEY = utf8('k')
const RESULT = { type: 'put', key: utf8('result'), value: KEY } as const
const ALIVE = { type: 'exists', key: KEY, exists: true } as const
const GET = { kind: 'get', key: KEY, consistency: 'strong' } as const
const OLDER = { time: 1, id: 1 }
const YOUNGER = { time: 2, id: 2 }

function textOf(outcome: CallOutcome): string {
  if (!outcome.ok) return outcome.failure.code
  if (outcome.kind === 'get') return outcome.record === undefined ? 'absent' : 'present'
  return outcome.kind === 'transact' ? outcome.decision.type : outcome.kind
}

/** Locks a key, and returns when its TTL has ended. */
function start(priority: Priority) {
  const cluster = startCluster('holds', 1, 0, { replicas: 1, partitions: 1, clients: 1 })
  const ended: string[] = []
  /** Returns the outcomes since the last call. */
  const step = (operation: CallOperation): readonly string[] => {
    const options = { timeoutMs: 5_000 }
    cluster.clients[0]?.router.call(operation, options, (outcome) => ended.push(textOf(outcome)))
    cluster.run(40)
    return ended.splice(0)
  }
  step({ kind: 'mutate', operation: { type: 'put', key: KEY, value: KEY, ttlMs: 300 } })
  const locks = { shared: [KEY], exclusive: [RESULT.key], spans: [], holdsExpiry: true }
  step({ kind: 'lock-set', group: 1, request: { type: 'acquire', priority, number: 0, ...locks } })
  cluster.run(400)
  step({ kind: 'mutate', operation: { ...RESULT, key: utf8('time') } })
  const commit = () => step({ kind: 'transact', checks: [ALIVE], writes: [RESULT], priority })
  return { cluster, step, commit }
}

test('a read waits until the commit of the holder is applied', () => {
  const { cluster, step, commit } = start(OLDER)
  expect(step({ ...GET, holder: OLDER.id })).toEqual(['present'])
  expect(step(GET)).toEqual([])
  cluster.nodes[0]?.disk.hangSyncs()
  expect(commit()).toEqual([])
  cluster.nodes[0]?.disk.resumeSyncs()
  expect(step(GET).toSorted()).toEqual(['absent', 'absent', 'committed'])
})

test('an older transaction that finds the key absent ends the hold', () => {
  const { step, commit } = start(YOUNGER)
  const checks = [{ ...ALIVE, exists: false }]
  const older = { kind: 'transact', checks, writes: [], priority: OLDER } as const
  expect(step(older)).toEqual(['committed'])
  expect(commit()).toEqual(['aborted'])
})

test.each([
  { holder: YOUNGER, reader: OLDER, read: ['absent'], after: ['aborted'] },
  { holder: OLDER, reader: YOUNGER, read: [], after: ['absent', 'committed'] }
])(
  'a transaction waits only for the holds of older ones: %#',
  ({ holder, reader, read, after }) => {
    const { step, commit } = start(holder)
    const locks = { shared: [KEY], exclusive: [], spans: [], holdsExpiry: true }
    const request = { type: 'acquire', priority: reader, number: 0, ...locks } as const
    step({ kind: 'lock-set', group: 1, request })
    expect(step({ ...GET, holder: reader.id })).toEqual(read)
    expect(commit().toSorted()).toEqual(after)
  }
)

test('the expiry time that a client sends revives no key', () => {
  const { cluster, step } = start(OLDER)
  const work = { checks: [ALIVE], writes: [{ ...RESULT, key: utf8('forged') }] }
  const priority = { ...YOUNGER, time: 0 }
  const parts = [{ group: 1, knownApplied: 1, ...work, priority, expiryTime: 1 }]
  const operation = { type: 'transact', parts } as const
  const ids = { session: 'f'.repeat(32), seq: 1, ackedUpTo: 0, knownApplied: 1 }
  const outcomes: string[] = []
  cluster.nodes[0]?.server?.nodeReplicas.get(1)?.propose(encodeCommand({ ...ids, operation }), {
    respond: ({ outcome }) => outcomes.push(outcome),
    isExpired: () => false
  })
  cluster.run(40)
  expect([outcomes, step({ ...GET, key: utf8('forged') })]).toEqual([['ok'], ['absent']])
})
