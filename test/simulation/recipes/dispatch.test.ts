import { expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import { failure } from '../../../src/base/protocol/errors.ts'
import type {
  CallOperation,
  CallOutcome,
  OnOutcome
} from '../../../src/client/routing/calls/types.ts'
import type { ReplyContent } from '../../../src/core/replication/replies.ts'
import { Dispatcher } from '../../../src/interfaces/queues/dispatcher.ts'
import { scaled } from '../../scale.ts'
import { awaitResult, startCluster } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'

const PREFIX = 'queue/{q}/'
const POLL = { kind: 'await-jobs', prefix: utf8(PREFIX), countMax: 100 } as const
const SINGLE = { replicas: 1, partitions: 1 } as const

const call = (cluster: SimulatedCluster, operation: CallOperation): CallOutcome =>
  awaitResult(cluster, (done) => cluster.clients[0]?.call(operation, 10_000, done))

function poll(cluster: SimulatedCluster): readonly unknown[] {
  const outcome = call(cluster, POLL)
  if (outcome.ok && outcome.kind === 'await-jobs') return outcome.ids.map(utf8Text)
  throw new Error(JSON.stringify(outcome))
}

function add(cluster: SimulatedCluster, kind: string, ids: readonly string[]): void {
  for (let from = 0; from < ids.length; from += 1_000) {
    const writes = ids
      .slice(from, from + 1_000)
      .map((id) => ({ type: 'put', key: utf8(`${PREFIX}${kind}/${id}`), value: utf8('') }) as const)
    expect(call(cluster, { kind: 'transact', checks: [], writes }).ok).toBe(true)
  }
}

test('a leader finds the jobs that were added while another node was leading', () => {
  const cluster = startCluster('leaders', 3, 0, { partitions: 1 })
  add(cluster, 'pending', ['a'])
  expect(poll(cluster)).toEqual(['a'])
  const logs = cluster.nodes.map(({ server }) => server?.nodeReplicas.logOf(1))
  const [first, second] = [true, false].map((leads) => logs.find((log) => log?.isLeader === leads))
  first?.transfer(second?.id ?? 0)
  expect(cluster.runTo(1_000, () => second?.mayServe === true)).toBe(true)
  add(cluster, 'pending', ['b'])
  cluster.run(300)
  second?.transfer(first?.id ?? 0)
  expect(cluster.runTo(1_000, () => first?.mayServe === true)).toBe(true)
  expect(poll(cluster)).toEqual(['a', 'b'])
})

test('more jobs than fit into memory are offered once and in order, past delayed ones', () => {
  const cluster = startCluster('backlog', 1, 0, { ...SINGLE, checksInvariants: false })
  const ids = Array.from({ length: scaled(600, 6_000) }, (_, i) => String(i).padStart(200, '0'))
  const isDelayed = (_: string, i: number): boolean => i % 3 === 0
  add(cluster, 'delay', ids.filter(isDelayed))
  expect(poll(cluster)).toEqual([])
  add(cluster, 'pending', ids)
  const due = ids.filter((id, i) => !isDelayed(id, i))
  const offered: unknown[] = []
  while (offered.length < due.length) offered.push(...poll(cluster))
  expect(offered).toEqual(due)
  // No worker has locked them.
  expect(due).toContain(poll(cluster)[0])
})

test('polls say why the leader cannot read their queue, until it can', () => {
  const { server } = startCluster('unreadable', 1, 0, SINGLE).nodes[0] ?? {}
  const scans: OnOutcome<'scan'>[] = []
  const events: string[] = []
  const dispatcher = new Dispatcher(POLL.prefix, {
    state: server?.nodeReplicas.get(1)?.state ?? expect.unreachable(),
    links: { slowdown: 1 },
    exists: () => false,
    scan: (_request, done) => scans.push(done),
    onScanFailure: ({ code }) => events.push(code),
    wake: () => {}
  })
  const respond = ({ code, message }: ReplyContent) => void events.push(`${code}: ${message}`)
  const pollDuring = (scan: CallOutcome<'scan'>): void => {
    dispatcher.poll(1, { respond, isExpired: () => false }, 0)
    scans.pop()?.(scan)
    dispatcher.tick(0)
  }
  const failed = { ok: false, failure: failure('timeout', 'no rows') } as const
  pollDuring(failed)
  pollDuring(failed)
  const page = { entries: [], next: undefined }
  scans.pop()?.({ ok: true, kind: 'scan', group: 1, applied: 1, stalenessMs: 0, page })
  pollDuring(failed)
  const rejection = 'unavailable: the leader cannot read the queue: no rows'
  expect([events, dispatcher.pollCount]).toEqual([['timeout', rejection, rejection], 1])
})
