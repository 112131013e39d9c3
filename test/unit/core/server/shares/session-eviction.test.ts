import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { CLOSED_MS_MIN } from '../../../../../src/core/state/sessions.ts'
import { INCREMENT, Tables } from './tables-fixture.ts'

const stateLimits = { sessionsMax: 100 }

test('clients that never close leave room for others, and no retry runs twice', () => {
  const tables = new Tables({ stateLimits }, false)
  const write = () => tables.command(INCREMENT)
  const first = write()
  tables.send('', first)
  expect(tables.admitted('', 89, write)).toBe(89)
  tables.cluster.run(CLOSED_MS_MIN - 1_000)
  expect(tables.send('', first, write())).toEqual(['ok', 'overloaded'])
  tables.cluster.run(2_000)
  expect(tables.state.sessions.count).toBe(75)
  expect(tables.send('', first, write())).toEqual(['session_expired', 'ok'])
  expect(new TextDecoder().decode(tables.state.read(utf8('n'))?.value)).toBe('91')
})

test('visitors and a greedy user do not displace the idle session of a backend', () => {
  const tables = new Tables({ stateLimits })
  const write = () => tables.command(INCREMENT)
  const [ofBackend, ofVisitor, ofGreedy] = [write(), write(), write()]
  const sendAll = () => [
    ...tables.send('ada', ofBackend),
    ...tables.send('ada/first', ofVisitor),
    ...tables.send('bob', ofGreedy)
  ]
  sendAll()
  tables.admitted('bob', 10, write)
  for (let i = 0; i < 100; i++) tables.start(`ada/${i}`, [write()])
  expect(tables.send('ada', write())).toEqual(['ok'])
  tables.cluster.run(CLOSED_MS_MIN + 1_000)
  const { count, byPrincipal } = tables.state.sessions
  expect([count, byPrincipal.sessions.total, byPrincipal.results.total]).toEqual([40, 40, 40])
  expect(sendAll()).toEqual(['ok', 'session_expired', 'session_expired'])
})

test('before the upgrade, the leader neither evicts sessions nor stores principals', () => {
  const tables = new Tables({ stateLimits, version: 3 })
  const lock = { key: utf8('k'), guard: false, shared: true, wait: false, ttlMs: 60_000, owner: '' }
  expect(tables.admitted('ada', 80, () => tables.command({ type: 'acquire', ...lock }))).toBe(80)
  tables.cluster.run(CLOSED_MS_MIN + 1_000)
  expect([tables.state.sessions.count, tables.state.locks.byPrincipal.total]).toEqual([80, 0])
})
