import { test } from 'vitest'
import { expectSuccess } from '../../support/processes/script.ts'

test(
  '200 seeds pass, replay exactly, and reach all probes',
  async () => {
    await expectSuccess(['test/simulation/run.ts', '--seeds', '200', '--all-probes'])
  },
  60 * 60_000
)
