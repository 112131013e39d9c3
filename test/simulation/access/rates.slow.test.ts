import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { spanOfPrefix } from '../../../src/base/protocol/reads/scan.ts'
import { ownerRole } from '../../support/server/users.ts'
import { SecuredCluster } from './secured-cluster.ts'

test('a throttled user can renew locks', () => {
  const secured = new SecuredCluster('renewals').enable()
  expect(secured.change({ type: 'role set', role: { ...ownerRole('ada'), rate: 1 } })).toBe('')
  secured.cluster.run(500)
  const ada = secured.connect('ada')
  const name = { key: utf8('ada/lock'), isInternal: false }
  const mode = { shared: true, wait: false, ttlMs: 10_000, owner: '' }
  const acquire = { kind: 'mutate-lock', operation: { type: 'acquire', ...name, ...mode } } as const
  const granted = secured.call(ada, acquire)
  if (!('result' in granted && granted.result.type === 'granted')) expect.fail('no lock')
  expect(secured.codeOf(ada, acquire)).toBe('overloaded')
  const operation = { type: 'renew', entries: [{ ...name, number: granted.result.token }] } as const
  expect(secured.call(ada, { kind: 'mutate-lock', operation })).toMatchObject({
    result: { statuses: [{ type: 'held' }] }
  })
})

test('a transaction waits for its rate before it locks keys, and not while it holds them', () => {
  const secured = new SecuredCluster('pessimistic locks', { partitions: 1 }).enable()
  expect(secured.change({ type: 'role set', role: { ...ownerRole('ada'), rate: 1 } })).toBe('')
  secured.cluster.run(500)
  const ada = secured.connect('ada')
  const keys = [utf8('ada/a'), utf8('ada/b')]
  const priority = { time: 1, id: 1 }
  const set = { priority, number: 0, shared: [], exclusive: keys, spans: [] }
  const lock = { kind: 'lock-set', group: 1, request: { type: 'acquire', ...set } } as const
  const reads = keys.map((key) => ({ kind: 'get', key, consistency: 'strong' }) as const)
  const writes = keys.map((key) => ({ type: 'delete', key }) as const)
  const commit = { kind: 'transact', checks: [], writes, priority } as const
  for (const code of ['ok', 'overloaded']) {
    const codes = [lock, ...reads, commit].map((call) => secured.codeOf(ada, call))
    expect(codes).toEqual([code, code, code, code])
  }
})

test.each([
  ['ada/', 16],
  ['ada/{tag}/', 1]
])('one request pays for as many pages as %s has partitions', (prefix, pages) => {
  const secured = new SecuredCluster('pages', { partitions: 16 }).enable()
  expect(secured.change({ type: 'role set', role: { ...ownerRole('ada'), rate: 1 } })).toBe('')
  secured.cluster.run(500)
  const ada = secured.connect('ada')
  const limits = { entriesMax: 10, bytesMax: 1_000, reverse: false, keysOnly: false }
  const scan = { ...spanOfPrefix(utf8(prefix)), ...limits }
  const codes = Array.from({ length: 32 }, () =>
    secured.codeOf(ada, { kind: 'scan', group: 1, scan, consistency: 'strong' })
  )
  expect(codes.indexOf('overloaded')).toBeGreaterThanOrEqual(pages)
  expect(codes.indexOf('overloaded')).toBeLessThan(2 * pages)
})
