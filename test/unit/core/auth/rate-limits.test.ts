import { expect, test } from 'vitest'
import { Permissions } from '../../../../src/core/auth/permissions.ts'
import { RateLimits } from '../../../../src/core/auth/rate-limits.ts'
import { roleOf } from '../../../support/server/users.ts'

test('a user gets its rate, and saves up at most one second of it', () => {
  let now = 0
  const rates = new RateLimits({ monotonic: () => now })
  const servedAfter = (ms: number): number => {
    now += ms
    let count = 0
    for (; rates.waitMs('ada', 100) === 0; count++) rates.charge('ada', 100, 1)
    return count
  }
  expect([0, 5, 5, 500, 60_000].map(servedAfter)).toEqual([100, 0, 1, 50, 100])
  rates.charge('ada', 100, 299)
  for (let i = 0; i < 60_000; i++) rates.charge(`ada/${i}`, 100, 1)
  expect(rates.waitMs('ada', 100)).toBe(3_000)
})

test('the lowest rate of any role applies', () => {
  const roles = [undefined, 100, 20].map((rate) => roleOf('role', { rate }))
  expect(new Permissions(roles).rate).toBe(20)
})
