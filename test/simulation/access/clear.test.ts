import { assert, describe, expect, test } from 'vitest'
import type { Role } from '../../../src/base/protocol/access/policy.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { spanOfPrefix } from '../../../src/base/protocol/reads/scan.ts'
import {
  type DeleteRangeOutcome,
  deleteRange
} from '../../../src/client/operations/scans/delete-range.ts'
import type { RequestRouter } from '../../../src/client/routing/request-router.ts'
import { guardBackend } from '../../../src/interfaces/backend/guarded-backend.ts'
import { createBackend } from '../../../src/interfaces/backend/node-backend.ts'
import { IDENTITY_KEY, ownerRole, roleOf, userOf } from '../../support/server/users.ts'
import { awaitResult } from '../../support/simulation/cluster.ts'
import { routerContext } from '../harness/callers.ts'
import { SecuredCluster } from './secured-cluster.ts'

/** More than one batch, so that the range is offered to the nodes. */
const KEYS = 150
const RANGE = { groups: [1, 2], span: spanOfPrefix(utf8('eve/')) }

describe.each(['the client', 'HTTP'])('by %s', (door) => {
  /** The user `eve` has `role`, and there are KEYS keys that begin with `eve/a`. */
  function open(role: Partial<Role>, auditsWrites = false) {
    const secured = new SecuredCluster('clear', {}, auditsWrites).enable()
    const user = { type: 'user add', user: userOf('eve'), identityKey: IDENTITY_KEY } as const
    expect(secured.change({ type: 'role add', role: roleOf('eve', role) })).toBe('')
    expect(secured.change(user)).toBe('')
    secured.cluster.run(500)
    const [root, eve] = [secured.connect('root'), secured.connect('eve')]
    const put = (...names: string[]): void => {
      const writes = names.map(utf8).map((key) => ({ type: 'put', key, value: key }) as const)
      expect(secured.codeOf(root, { kind: 'transact', checks: [], writes })).toBe('ok')
    }
    put(...Array.from({ length: KEYS }, (_, i) => `eve/a${i}`))
    const backend = createBackend(secured.servers[0] ?? assert.fail())
    const login = backend.access?.loginAs('eve', { via: 'http', address: '127.0.0.1' })
    assert(login?.ok)
    const caller = door === 'HTTP' ? guardBackend(backend, login.caller) : routerContext(eve)
    const kinds = new Set<string>()
    const call: RequestRouter['call'] = (operation, options, done) => {
      kinds.add(operation.kind)
      return caller.call(operation, options, done)
    }
    const context = { ...routerContext(root), call, merging: undefined }
    const clear = () =>
      awaitResult<DeleteRangeOutcome>(secured.cluster, (done) =>
        deleteRange(context, RANGE, { timeoutMs: 15_000 }, done)
      )
    return { secured, eve, put, clear, kinds }
  }

  test('the nodes clear a range that the user may read and write', () => {
    const { clear, kinds } = open(ownerRole('eve'))
    expect(clear()).toMatchObject({ ok: true, deleted: KEYS })
    expect([...kinds]).toEqual(['scan', 'clear'])
  })

  test('a user who may write only a part of the range deletes no other key', () => {
    const { secured, put, clear } = open({ read: [utf8('eve/')], write: [utf8('eve/a')] })
    expect(clear()).toMatchObject({ ok: true, deleted: KEYS })
    expect(secured.audit.filter(({ event }) => event === 'refusal')).toEqual([])
    put(...Array.from({ length: KEYS }, (_, i) => `eve/b${i}`))
    expect(clear()).toMatchObject({
      deleted: 0,
      failure: { code: 'forbidden', outcome: 'not_applied' }
    })
  })

  test('each delete is audited', () => {
    const { secured, clear } = open(ownerRole('eve'), true)
    expect(clear()).toMatchObject({ ok: true, deleted: KEYS })
    secured.cluster.run(2_000)
    expect(secured.audit.filter((line) => line.call === 'delete')).toHaveLength(KEYS)
  })

  test.runIf(door === 'the client')('each delete counts towards the rate', () => {
    const { secured, clear } = open({ ...ownerRole('eve'), rate: 20 })
    const startedAt = secured.cluster.sim.now
    expect(clear()).toMatchObject({ ok: true, deleted: KEYS })
    expect(secured.cluster.sim.now - startedAt).toBeGreaterThan(1_500)
  })

  test.runIf(door === 'the client')('a step deletes no key that its sender lists', () => {
    const { secured, eve, put } = open(ownerRole('eve'))
    put('bob/a')
    const key = utf8('bob/a')
    const listed = { keys: [key], next: undefined }
    const operation = { type: 'clear', span: RANGE.span, keysMax: 1, listed } as const
    for (const group of RANGE.groups)
      expect(secured.codeOf(eve, { kind: 'clear', group, operation })).toBe('ok')
    const read = secured.call(secured.connect('bob'), { kind: 'get', key, consistency: 'strong' })
    expect(read).toMatchObject({ record: { value: key } })
  })
})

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
