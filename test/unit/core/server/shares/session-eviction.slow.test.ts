import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { CLOSED_MS_MIN } from '../../../../../src/core/state/sessions/sessions.ts'
import { INCREMENT, Tables } from '../../../../support/server/tables-fixture.ts'
import type { ClusterOptions } from '../../../../support/simulation/simulated-cluster.ts'

const stateLimits = { sessionsMax: 100 }

const IDLE_MS = CLOSED_MS_MIN + 2_000

function setUp(hasUsers: boolean, options: Partial<ClusterOptions> = {}) {
  const tables = new Tables({ stateLimits, ...options }, hasUsers)
  const write = () => ({ ...tables.command(INCREMENT), timeoutMs: 5_000 })
  return { tables, write }
}

test('clients that never close leave room for others, and no retry runs twice', () => {
  const { tables, write } = setUp(false)
  tables.admitted('', 45, write)
  const surplus = write()
  tables.send('', surplus)
  expect(tables.admitted('', 44, write)).toBe(44)
  expect(tables.send('', surplus, write())).toEqual(['ok', 'overloaded'])
  tables.cluster.run(IDLE_MS)
  expect(tables.state.sessions.count).toBe(45)
  expect(tables.send('', surplus, write())).toEqual(['session_expired', 'ok'])
  expect(new TextDecoder().decode(tables.state.read(utf8('n'))?.value)).toBe('91')
})

test.each(['', 'ada'])('the older half of the sessions stays under any leader (%j)', (user) => {
  const { tables, write } = setUp(user !== '', { nodes: 3, replicas: 3 })
  const oldest = Array.from({ length: 45 }, write)
  tables.send(user, ...oldest)
  for (const change of [() => {}, () => tables.restart(), () => tables.leader.kill()]) {
    expect(tables.admitted(user, 40, write)).toBeGreaterThan(8)
    change()
    tables.cluster.run(IDLE_MS + 2_000)
  }
  expect(new Set(tables.send(user, ...oldest))).toEqual(new Set(['ok']))
  expect(tables.state.sessions.count).toBe(45)
})

test('a surplus session stays while its client may retry, and after an outage', () => {
  const { tables, write } = setUp(false)
  tables.admitted('', 45, write)
  const patient = { ...write(), timeoutMs: 60_000 }
  tables.send('', patient)
  tables.cluster.run(IDLE_MS)
  expect(tables.send('', patient)).toEqual(['ok'])
  tables.restart(IDLE_MS)
  expect(tables.send('', patient)).toEqual(['ok'])
  tables.cluster.run(62_000)
  expect(tables.send('', patient)).toEqual(['session_expired'])
})

test('a node keeps a session that it opens in a crowded partition', () => {
  const { tables, write } = setUp(false)
  tables.admitted('', 80, write)
  tables.server.call({ kind: 'mutate', operation: INCREMENT }, { timeoutMs: 1_000 }, () => {})
  tables.cluster.run(IDLE_MS)
  expect(tables.state.sessions.count).toBe(46)
})

test('visitors and a greedy user do not displace the idle session of a backend', () => {
  const { tables, write } = setUp(true)
  tables.admitted('bob', 45, write)
  const [ofBackend, ofVisitor, ofGreedy] = [write(), write(), write()]
  const sendAll = () => [
    ...tables.send('ada', ofBackend),
    ...tables.send('ada/first', ofVisitor),
    ...tables.send('bob', ofGreedy)
  ]
  expect(sendAll()).toEqual(['ok', 'ok', 'ok'])
  for (let i = 0; i < 100; i++) tables.start(`ada/${i}`, [write()])
  tables.cluster.run(IDLE_MS)
  const { count, byPrincipal } = tables.state.sessions
  expect([count, byPrincipal.sessions.total, byPrincipal.results.total]).toEqual([46, 46, 46])
  expect(sendAll()).toEqual(['ok', 'session_expired', 'session_expired'])
})
