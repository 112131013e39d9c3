import { assert, expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { spanOfPrefix } from '../../../src/base/protocol/reads/scan.ts'
import {
  type DeleteRangeOutcome,
  deleteRange
} from '../../../src/client/operations/scans/delete-range.ts'
import { guardBackend } from '../../../src/interfaces/backend/guarded-backend.ts'
import { createBackend } from '../../../src/interfaces/backend/node-backend.ts'
import { IDENTITY_KEY, roleOf, userOf } from '../../support/server/users.ts'
import { awaitResult } from '../../support/simulation/cluster.ts'
import { routerContext } from '../harness/callers.ts'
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
      deleteRange(routerContext(eve), range, { timeoutMs: 15_000 }, done)
    )
  const message = expect.stringContaining('lacks the write permission')
  expect(clear()).toMatchObject({ deleted: 1, failure: { outcome: 'unknown', message } })
  expect(clear()).toMatchObject({
    deleted: 0,
    failure: { code: 'forbidden', outcome: 'not_applied' }
  })
})

test.each(['the client', 'HTTP'])('each delete of a clear by %s is audited', (door) => {
  const secured = new SecuredCluster('audited clear').enable()
  const ada = secured.connect('ada')
  for (const key of Array.from({ length: 10 }, (_, i) => utf8(`ada/${i}`)))
    secured.call(ada, { kind: 'mutate', operation: { type: 'put', key, value: key } })
  const backend = createBackend(secured.servers[0] ?? assert.fail())
  const login = backend.access?.loginAs('ada', { via: 'http', address: '127.0.0.1' })
  assert(login?.ok)
  const { call } = door === 'HTTP' ? guardBackend(backend, login.caller) : routerContext(ada)
  const range = { groups: [1, 2], span: spanOfPrefix(utf8('ada/')) }
  const context = { ...routerContext(ada), call, merging: undefined }
  const outcome = awaitResult<DeleteRangeOutcome>(secured.cluster, (done) =>
    deleteRange(context, range, { timeoutMs: 15_000 }, done)
  )
  expect(outcome).toMatchObject({ ok: true, deleted: 10 })
  secured.cluster.run(2_000)
  expect(secured.audit.filter((line) => line.call === 'delete')).toHaveLength(10)
})
