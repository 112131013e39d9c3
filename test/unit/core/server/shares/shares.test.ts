import { expect, test } from 'vitest'
import { Tally } from '../../../../../src/base/platform/tally.ts'
import { failure } from '../../../../../src/base/protocol/errors.ts'
import { Shares, usageOf } from '../../../../../src/core/server/shares/shares.ts'

class Table {
  now = 0
  readonly held = new Tally()
  readonly shares = new Shares(
    { checkPrincipal: (name) => (name === 'root' ? undefined : failure('forbidden', 'no admin')) },
    { monotonic: () => this.now }
  )

  refusal(principal: string): string | undefined {
    return this.shares.refusal(usageOf('locks', 1_000, this.held), principal)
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
  expect([table.held.total, table.fill('shop')]).toEqual([750, 100])
})

test('the largest holder is reported for a minute, but not named to other callers', () => {
  const table = new Table()
  table.held.add('ada', 300)
  for (let i = 0; i < 600; i++) table.held.add(`shop/${i}`, 1)
  expect(table.shares.fullTables).toEqual([])
  expect(table.refusal('bob')).not.toMatch(/ada|shop/)
  table.now += 59_000
  expect(table.shares.fullTables).toEqual([
    { table: 'locks', capacity: 1_000, used: 900, user: 'shop', isOfVisitors: true, held: 600 }
  ])
  table.now += 1_000
  expect(table.shares.fullTables).toEqual([])
})
