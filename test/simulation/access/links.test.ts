import { expect, test } from 'vitest'
import { tokenOf } from '../../support/server/users.ts'
import { SecuredCluster } from './secured-cluster.ts'

test('the links of one user leave room for another, and its surplus connects later', () => {
  const secured = new SecuredCluster('links')
  secured.clientsMax = 22
  const { cluster } = secured.enable()
  const routers = [...new Array<string>(20).fill('ada'), 'bob'].map((user, i) => {
    const router = secured.connect(`${user}${i}`, tokenOf(user))
    cluster.run(300)
    return router
  })
  expect(routers.flatMap(({ view }, i) => (view === undefined ? [i] : []))).toEqual([19])
  routers[0]?.close(() => {})
  expect(cluster.runTo(20_000, () => routers[19]?.view !== undefined)).toBe(true)
})
