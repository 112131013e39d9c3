import { test } from 'vitest'
import { expectSuccess } from '../../support/processes/script.ts'

const OPTIONS = { timeout: 25 * 60_000 }

test('a released cluster is updated, grown and regrouped without an anomaly', OPTIONS, async () => {
  await expectSuccess(['test/torture/regrouping/run.ts'])
})

test('a cluster with 200 tenants grows and shrinks without an anomaly', OPTIONS, async () => {
  await expectSuccess(['test/torture/regrouping/run-tenants.ts'])
})
