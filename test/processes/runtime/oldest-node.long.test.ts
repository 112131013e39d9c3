import { test } from 'vitest'
import { installNode, OLDEST_NODE } from '../../support/processes/node-versions.ts'
import { expectSuccess, VITEST } from '../../support/processes/script.ts'

test(
  `the promises of the README hold with nodes on Node.js ${OLDEST_NODE}`,
  async () => {
    const env = { TEST_NODE: await installNode(OLDEST_NODE) }
    await expectSuccess([...VITEST, '--project', 'short:processes'], { env })
  },
  25 * 60_000
)
