import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { spanOfPrefix } from '../../../src/base/protocol/reads/scan.ts'
import {
  type DeleteRangeOutcome,
  deleteRange
} from '../../../src/client/operations/scans/delete-range.ts'
import { IDENTITY_KEY, roleOf, userOf } from '../../support/server/users.ts'
import { awaitResult } from '../../support/simulation/cluster.ts'
import { SecuredCluster } from './secured-cluster.ts'

test('a refused clear says that it changed nothing only if that is so', () => {
  const secured = new SecuredCluster('clear').enable()
  const role = roleOf('eve', { read: [utf8('ada/')], write: [utf8('ada/b')] })
  expect(secured.change({ type: 'role add', role })).toBe('')
  expect(secured.change({ type: 'user add', user: userOf('eve'), identityKey: IDENTITY_KEY })).toBe(
    ''
  )
  secured.cluster.run(500)
  const [ada, eve] = [secured.connect('ada'), secured.connect('eve')]
  for (const key of ['ada/a', 'ada/b', 'ada/c'].map((name) => utf8(name)))
    secured.call(ada, { kind: 'mutate', operation: { type: 'put', key, value: key } })
  const range = { groups: [1, 2], span: spanOfPrefix(utf8('ada/')) }
  const clear = () =>
    awaitResult<DeleteRangeOutcome>(secured.cluster, (done) =>
      deleteRange(eve, range, { timeoutMs: 15_000 }, done)
    )
  const message = expect.stringContaining('lacks the write permission')
  expect(clear()).toMatchObject({ deleted: 1, failure: { outcome: 'unknown', message } })
  expect(clear()).toMatchObject({
    deleted: 0,
    failure: { code: 'forbidden', outcome: 'not_applied' }
  })
})
