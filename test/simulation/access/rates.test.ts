import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { ownerRole } from '../../unit/core/auth/users.ts'
import { SecuredCluster } from './secured-cluster.ts'

test('a throttled user can renew locks', () => {
  const secured = new SecuredCluster('renewals').enable()
  expect(secured.change({ type: 'role set', role: { ...ownerRole('ada'), rate: 1 } })).toBe('')
  secured.cluster.run(500)
  const ada = secured.connect('ada')
  const name = { key: utf8('ada/lock'), guard: false }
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
