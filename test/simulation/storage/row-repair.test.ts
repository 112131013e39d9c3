import { expect, test } from 'vitest'
import { damage, Fixture, keyIn } from './repair-fixture.ts'
import type { RowDamage } from './row-damage.ts'

// Goal: damage on all nodes loses no key, if it is in different rows.

test.each<RowDamage>(['value', 'key', 'lost'])('each node starts with a row: %s', (kind) => {
  const fixture = new Fixture()
  fixture.restartAll((node, i) => damage(node, keyIn(i + 1), kind))
  expect(fixture.expectIntact()).toBe(0)
})
