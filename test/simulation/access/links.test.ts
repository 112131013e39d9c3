import { expect, test } from 'vitest'
import { tokenOf } from '../../unit/core/auth/users.ts'
import { SecuredCluster } from './secured-cluster.ts'

test('the links of one user leave room for another, and its surplus connects later', () => {
  const secured = new SecuredCluster('links')
  secured.clientsMax = 6
  const { cluster } = secured.enable()
  const routers = ['ada', 'ada', 'ada', 'ada', 'bob'].map((user, i) => {
    const router = secured.connect(`${user}${i}`, tokenOf(user))
    cluster.run(300)
    return router
  })
  expect(routers.map(({ view }) => view !== undefined)).toEqual([true, true, true, false, true])
  routers[0]?.close(() => {})
  expect(cluster.runTo(20_000, () => routers[3]?.view !== undefined)).toBe(true)
})
