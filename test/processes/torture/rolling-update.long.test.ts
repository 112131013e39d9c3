import { test } from 'vitest'
import { expectSuccess } from '../../support/processes/script.ts'

test(
  'no call fails while five nodes are updated, rolled back and upgraded',
  async () => {
    await expectSuccess(['test/torture/updates.ts'])
  },
  25 * 60_000
)
