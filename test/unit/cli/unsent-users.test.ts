import { expect, test } from 'vitest'
import { EMPTY_POLICY } from '../../../src/base/protocol/access/policy.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { describeDifferences, userDifferences } from '../../../src/cli/standby/unsent-users.ts'

const user = (name: string, secret = 1, roles: readonly string[] = []) => ({
  name,
  roles,
  token: { hash: new Uint8Array(32).fill(secret), expiresAt: 0 }
})
const role = (name: string, prefix: string) => ({
  name,
  admin: false,
  monitor: false,
  read: [utf8(prefix)],
  write: [],
  lock: []
})

test('an old source learns of each user and role that the copy would change', () => {
  const own = {
    ...EMPTY_POLICY,
    users: [user('same'), user('new'), user('rotated', 2), user('granted', 1, ['app'])],
    roles: [role('same', ''), role('app', 'a/')]
  }
  const source = {
    ...EMPTY_POLICY,
    users: ['same', 'rotated', 'granted', 'revoked'].map((name) => user(name)),
    roles: [role('same', ''), role('app', 'b/')]
  }
  const differences = userDifferences(own, source)
  expect(describeDifferences(differences)).toBe(
    'the copy removes user new, changes user rotated, changes user granted, adds user revoked, ' +
      'changes role app'
  )
  expect(differences.at(-1)).toMatchObject({ before: { read: ['a/'] }, after: { read: ['b/'] } })
})
