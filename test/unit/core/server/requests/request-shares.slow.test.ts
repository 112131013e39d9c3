import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import type { Operation } from '../../../../../src/base/protocol/commands/command.ts'
import { PESSIMISTIC_LOCK_REQUEST } from '../../../../../src/base/protocol/commit/pessimistic-lock.ts'
import { JOB_REQUEST } from '../../../../../src/base/protocol/queue/jobs.ts'
import { spanOfPrefix } from '../../../../../src/base/protocol/reads/scan.ts'
import { encodeWatchQuery } from '../../../../../src/base/protocol/reads/watch.ts'
import {
  type Content,
  GROUP,
  INCREMENT,
  idOf,
  Tables
} from '../../../../support/server/tables-fixture.ts'
import { keyIn } from '../../../../support/simulation/program.ts'

const LOCK = { isInternal: false, shared: false, wait: false, ttlMs: 20_000, owner: '' }
const acquire = (i: number) => ({ type: 'acquire', key: utf8(`${i}`), ...LOCK }) as const

function claim(tables: Tables, i: number): Content {
  const notAfter = Math.floor(tables.server.time.now()) + 1_000
  const idempotency = { key: utf8(`${i}`), digest: new Uint8Array(32), notAfter }
  return tables.command({ type: 'claim', idempotency })
}

function release(tables: Tables, i: number): Content {
  const notAfter = Math.floor(tables.server.time.now()) + 1_000
  const once = { key: utf8(`${i}`), digest: new Uint8Array(32), notAfter }
  return tables.command({ type: 'release', key: utf8('a'), isInternal: false, token: 1 }, { once })
}

function backup(tables: Tables, i: number, isSnapshot = false): Content {
  return tables.command({
    type: 'backup',
    step: 'begin',
    id: idOf(i),
    prefix: utf8('a'),
    pauseMs: 0,
    isSnapshot
  })
}

/** It counts as about 24 of the 4,608 sets. */
function largePessimisticLock(id: number): Content {
  const shared = Array.from({ length: 50 }, (_, i) => utf8(`${i}`.padEnd(4_000)))
  const set = { priority: { time: 0, id }, number: 0, shared, exclusive: [], spans: [] }
  return { kind: 'lock-set', body: PESSIMISTIC_LOCK_REQUEST.encode({ type: 'acquire', ...set }) }
}

function awaitJobs(i: number): Content {
  return { kind: 'await-jobs', body: JOB_REQUEST.encode({ prefix: utf8(`{${i}}`), countMax: 1 }) }
}

test.each([
  ['sessions', { sessionsMax: 100 }, 54, (tables: Tables) => tables.command(INCREMENT)],
  ['locks', { lockEntriesMax: 100 }, 60, (tables: Tables, i: number) => tables.command(acquire(i))],
  ['idempotency keys', { idempotencyKeysMax: 100 }, 60, claim],
  ['idempotency keys', { idempotencyKeysMax: 100 }, 60, release],
  ['queues', {}, 261, (_: Tables, i: number) => awaitJobs(i)],
  ['backups', {}, 20, backup],
  ['snapshots', {}, 10, (tables: Tables, i: number) => backup(tables, i, true)],
  ['pessimistic locks', {}, 171, (_: Tables, i: number) => largePessimisticLock(i)]
])('one user gets only a share of the %s', (table, stateLimits, share, contentOf) => {
  const tables = new Tables({ stateLimits })
  const admitted = (principal: string, count: number): number =>
    tables.admitted(principal, count, (i) => contentOf(tables, i))
  // Each new queue begins with a scan, and a new node admits only 256 at once.
  const ofAda = admitted('ada', 10) + admitted('ada', share - 5)
  expect([ofAda, admitted('ada', 1), admitted('bob', 2)]).toEqual([share, 0, 2])
  expect(tables.warningsAt()).toEqual([expect.stringMatching(`for ${table}: .* by user ada$`)])
})

test('locks count against their user under a new leader, until they end', () => {
  const tables = new Tables({ nodes: 3, replicas: 3, stateLimits: { lockEntriesMax: 10 } })
  const { cluster } = tables
  const asBob = (i: number) => tables.command({ ...acquire(i), principal: 'bob' })
  const first = asBob(0)
  expect(tables.send('ada', first)).toEqual(['ok'])
  expect(tables.admitted('ada', 10, asBob)).toBe(5)
  cluster.run(2_000)
  for (const { server } of cluster.nodes)
    expect(tables.warningsAt(server)).toEqual([expect.stringContaining('6 by user ada')])
  tables.restart()
  expect(tables.send('ada', first, asBob(1))).toEqual(['ok', 'overloaded'])
  cluster.run(21_000)
  expect(tables.admitted('ada', 10, asBob)).toBe(6)
})

test('the status names a table that an admin has filled', () => {
  const tables = new Tables({ stateLimits: { lockEntriesMax: 10 } }, false)
  expect(tables.admitted('', 10, (i) => tables.command(acquire(i)))).toBe(10)
  tables.cluster.run(1_000)
  expect(tables.warningsAt()).toEqual([
    'partition 0 on node node1 is short of room for locks: 10 of 10 are in use, 10 by no known user'
  ])
})

test('known idempotency keys always pass, and expired ones are no obstacle', () => {
  const tables = new Tables({ stateLimits: { idempotencyKeysMax: 10, retentionMs: 1_000 } })
  expect(tables.send('ada', claim(tables, 0))).toEqual(['ok'])
  expect(tables.admitted('', 9, (i) => claim(tables, i))).toBe(9)
  expect(tables.send('ada', claim(tables, 0), claim(tables, -1))).toEqual(['ok', 'overloaded'])
  tables.cluster.run(3_000)
  expect(tables.send('ada', claim(tables, -1))).toEqual(['ok'])
})

test('a user with too many stored results can still acknowledge them', () => {
  const tables = new Tables({ stateLimits: { resultsMax: 10 } })
  const send = (seq: number, ackedUpTo = 0) =>
    tables.send('ada', tables.command(INCREMENT, { session: idOf(999), seq, ackedUpTo }))
  expect([1, 2, 3, 4, 5, 6, 7].flatMap((seq) => send(seq)).indexOf('overloaded')).toBe(6)
  expect(tables.send('bob', tables.command(INCREMENT))).toEqual(['ok'])
  expect([...send(7, 6), ...send(8, 6)]).toEqual(['ok', 'ok'])
})

test('the first commands of one client need only one session', () => {
  const tables = new Tables({ stateLimits: { sessionsMax: 10 } })
  const write = (seq: number) => tables.command(INCREMENT, { session: idOf(999), seq })
  expect(tables.admitted('ada', 20, write)).toBe(20)
})

test('a transaction within a log counts its session in all its partitions', () => {
  const tables = new Tables({ partitions: 4, logs: 1 })
  const parts = [GROUP, GROUP + 1].map((group) => {
    const writes = [{ type: 'delete', key: utf8(keyIn(group - 1, 'k')) }] as const
    return { group, knownApplied: 0, checks: [], writes }
  })
  const transact: Operation = { type: 'transact', parts }
  expect(tables.send('ada', tables.command(transact))).toEqual(['ok'])
  expect(
    tables.server.nodeReplicas.get(GROUP + 1)?.state.sessions.byPrincipal.sessions.of('ada')
  ).toBe(1)
})

test('the polls of a visitor count until they end', () => {
  const tables = new Tables()
  const positions = [{ group: GROUP, after: tables.state.counter }]
  const query = { span: spanOfPrefix(utf8('a')), bytesMax: 1_000, holdMs: 5_000, positions }
  const poll = (): Content => ({ kind: 'watch', body: encodeWatchQuery(query) })
  expect(tables.admitted('ada/1', 1_300, poll)).toBe(1_267)
  expect(['ada/1', 'ada/2', 'ada'].map((it) => tables.admitted(it, 1, poll))).toEqual([0, 1, 1])
  tables.server.requestHandler.onLinkDown('client of ada/1')
  expect(tables.admitted('ada/1', 1, poll)).toBe(1)
})

test('the writes of one visitor that wait for a lock leave room for those of others', () => {
  const tables = new Tables()
  const set = {
    priority: { time: 0, id: 1 },
    number: 0,
    shared: [utf8('0')],
    exclusive: [],
    spans: []
  }
  tables.send('', {
    kind: 'lock-set',
    body: PESSIMISTIC_LOCK_REQUEST.encode({ type: 'acquire', ...set })
  })
  const put = () => tables.command({ type: 'put', key: utf8('0'), value: new Uint8Array(15_000) })
  expect([tables.admitted('ada/1', 150, put), tables.admitted('ada/2', 1, put)]).toEqual([131, 1])
})

test.each(['ada', 'bob/1'])('%s overloads the node, and other users are served', (principal) => {
  const tables = new Tables()
  const get: Content = { kind: 'get', body: utf8('n') }
  expect(tables.start(principal, new Array(2_000).fill(get)).at(-1)).toBe('overloaded')
  const others = ['bob', '', 'bob/2'].map((other) => tables.start(other, [get]))
  tables.cluster.run(200)
  expect(others.flat()).toEqual(['ok', 'ok', 'overloaded'])
})
