import { expect, test } from 'vitest'
import { API } from '../../../../../src/interfaces/http/api/table.ts'
import { type Permission, permissionOf } from '../../../../../src/interfaces/http/api/types.ts'

test('only these endpoints need more than a login', () => {
  const needing = (permission: Permission): string =>
    Object.entries(API)
      .flatMap(([name, endpoint]) => (permissionOf(endpoint) === permission ? name : []))
      .sort()
      .join(' ')
  expect(needing('monitor')).toBe(
    'cluster events history listQueues listTransactions load metrics plan slowRequests stats'
  )
  expect(needing('admin')).toBe(
    'drain regroupCluster removeNode setCluster setWeight transferLeader undrain upgradeCluster usage'
  )
})
