import { expect, test } from 'vitest'
import { policyOf } from '../../../src/base/protocol/access/policy.ts'
import { changePolicy } from '../../../src/client/auth/administration.ts'
import { fullMapOf } from '../../../src/layers/moments/cluster.ts'
import { startPair } from './fixture.ts'

test('a standby copies the users beside removed access keys', async () => {
  const { source, target, copy, run } = await startPair('removed keys')
  const role = { name: 'app', admin: true, monitor: false, read: [], write: [], lock: [] }
  await run(changePolicy(source.context, { type: 'role add', role }, 5_000))
  for (const id of ['KM2', 'KM1', 'KM2'])
    await run(changePolicy(source.context, { type: 's3 remove-key', id }, 5_000))
  await copy()
  const { roles, removedKeys } = policyOf(await run(fullMapOf(target)))
  expect({ roles, removedKeys }).toEqual({ roles: [role], removedKeys: ['KM2', 'KM1'] })
})
