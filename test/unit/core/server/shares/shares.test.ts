import { expect, test } from 'vitest'
import { Holdings } from '../../../../../src/base/protocol/access/holdings.ts'
import { failure } from '../../../../../src/base/protocol/errors.ts'
import type { SharedTable } from '../../../../../src/base/protocol/health/full-tables.ts'
import { UserCounters } from '../../../../../src/core/auth/user-counters.ts'
import { Shares, usageOf } from '../../../../../src/core/server/shares/shares.ts'

class Table {
  now = 0
  name: SharedTable = 'locks'
  readonly removed = new Set<string>()
  readonly held = new Holdings()
  readonly counters = new UserCounters()
  readonly shares = new Shares(
    {
      counters: this.counters,
      checkPrincipal: (name, needs) => {
        if (this.removed.has(name)) return failure('unauthenticated', 'no user')
        return name === 'root' || needs.length === 0 ? undefined : failure('forbidden', 'no admin')
      }
    },
    { monotonic: () => this.now }
  )

  refusal(principal: string): string | undefined {
    return this.shares.refusal(usageOf(this.name, 1_000, this.held), principal)
  }

  /** Adds entries until one is refused, and returns how many the principal then holds. */
  fill(principal: string): number {
    while (this.refusal(principal) === undefined) this.held.add(principal, 1)
    return this.held.of(principal)
  }
}

test('each user leaves room for the next, and all leave a reserve for admins', () => {
  const table = new Table()
  expect(['ada', 'bob', 'cy'].map((user) => table.fill(user))).toEqual([600, 200, 67])
  for (let i = 0; i < 100; i++) table.fill(`user${i}`)
  expect(table.fill('root')).toBe(100)
})

test('a visitor leaves room for others, and all leave room for their issuer', () => {
  const table = new Table()
  expect(table.fill('shop/ada')).toBe(84)
  for (let i = 0; i < 1_000; i++) table.fill(`shop/${i}`)
  expect([table.held.total, table.fill('blog/ada')]).toEqual([600, 17])
  for (let i = 0; i < 1_000; i++) table.fill(`issuer${i}/ada`)
  expect([table.held.total, table.fill('shop')]).toEqual([750, 100])
})

test('one user gets nine tenths of the sockets, and still leaves some for each rank', () => {
  const table = new Table()
  table.name = 'WebSockets'
  expect(['ada', 'shop/eve', 'bob', 'root'].map((it) => table.fill(it))).toEqual([905, 5, 65, 25])
})

test('what removed users and their visitors have left keeps no rank out', () => {
  const table = new Table()
  table.held.add('ada/eve', 600)
  table.held.add('bob', 300)
  expect(['shop/eve', 'shop'].map((it) => table.fill(it))).toEqual([0, 0])
  table.removed.add('ada').add('bob')
  expect(['shop/eve', 'shop', 'root'].map((it) => table.fill(it))).toEqual([9, 54, 37])
})

test('the largest holder is reported for a minute, but not named to other callers', () => {
  const table = new Table()
  table.held.add('ada', 300)
  for (let i = 0; i < 600; i++) table.held.add(`shop/${i}`, 1)
  expect(table.shares.fullTables).toEqual([])
  expect(table.refusal('bob')).not.toMatch(/ada|shop/)
  expect(table.counters.all).toMatchObject([{ user: 'bob', limited: 1 }])
  table.now += 59_000
  expect(table.shares.fullTables).toEqual([
    { table: 'locks', capacity: 1_000, used: 900, user: 'shop', isOfVisitors: true, held: 600 }
  ])
  table.now += 1_000
  expect(table.shares.fullTables).toEqual([])
})
