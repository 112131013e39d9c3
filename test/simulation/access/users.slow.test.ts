import { expect, test } from 'vitest'
import { spawn } from '../../../src/base/platform/coroutine.ts'
import { CLIENT_REPORT } from '../../../src/base/protocol/access/client-report.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { encodeCommand, type Operation } from '../../../src/base/protocol/commands/command.ts'
import { groupOfPartition } from '../../../src/base/protocol/ids.ts'
import { partitionSetOf } from '../../../src/base/protocol/keys/partition-set.ts'
import { partitionOf } from '../../../src/base/protocol/keys/partitioning.ts'
import { spanOfPrefix } from '../../../src/base/protocol/reads/scan.ts'
import { encodeWatchQuery } from '../../../src/base/protocol/reads/watch.ts'
import { policyCall } from '../../../src/client/auth/administration.ts'
import { publicKeyOf, sha256 } from '../../../src/client/auth/cryptography.ts'
import { formatToken } from '../../../src/client/auth/token.ts'
import { createCallContext } from '../../../src/client/operations/call-context.ts'
import type { LockOutcome } from '../../../src/client/operations/locks/lock-renewal.ts'
import { readAll } from '../../../src/client/operations/transactions/read-keys.ts'
import { TransactionRetries } from '../../../src/client/operations/transactions/transaction-retries.ts'
import { openWatch } from '../../../src/client/operations/watches/open-watch.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import type { NodeServer } from '../../../src/core/server/node.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { IDENTITY_KEY, roleOf, tokenOf, USERS, userOf } from '../../support/server/users.ts'
import { awaitResult } from '../../support/simulation/cluster.ts'
import { getMany } from '../../support/simulation/get-many.ts'
import { routerContext } from '../harness/callers.ts'
import { HTTP_TOKEN, SecuredCluster } from './secured-cluster.ts'

const value = utf8('1')
const LOCK = { shared: false, wait: false, ttlMs: 60_000, owner: '' }
const mutate = (operation: Operation) => ({ kind: 'mutate', operation }) as CallOperation
const put = (key: string) => mutate({ type: 'put', key: utf8(key), value })
const get = (key: string): CallOperation => ({
  kind: 'get',
  key: utf8(key),
  consistency: 'eventual'
})
const nodeAt = ({ cluster }: SecuredCluster, index: number) => cluster.nodes[index] as SimulatedNode

function poll(node: string, prefix: string, holdMs: number): CallOperation {
  const span = spanOfPrefix(utf8(prefix))
  const query = encodeWatchQuery({
    span,
    bytesMax: 1_000,
    holdMs,
    positions: [{ group: 1, after: 0 }]
  })
  return { kind: 'watch', node, group: 1, query }
}

const LOG_READ = { kind: 'log-read', group: 1, keys: [], scans: [], checks: [] } as const
const partitions = partitionSetOf([1])

/** A get of the key, and snapshots that have it at each position among keys of ada. */
function readsOf(key: string): readonly CallOperation[] {
  const keysWith = (at: number) => ['ada/a', 'ada/b'].toSpliced(at, 0, key).map(utf8)
  const snapshots = [0, 1, 2]
    .map(keysWith)
    .flatMap((keys): CallOperation[] => [
      getMany(keys),
      { ...LOG_READ, keys },
      { ...LOG_READ, checks: keys.map((key) => ({ type: 'revision', key, revision: 0 })) }
    ])
  return [get(key), ...snapshots]
}

/** One call of each kind. The transactions also write a key of ada. */
function callsBelow(prefix: string, node: string): readonly CallOperation[] {
  const key = utf8(`${prefix}k`)
  const tagged = utf8(`${prefix}{t}`)
  const own = { type: 'put', key: utf8('ada/own'), value } as const
  const transact = { kind: 'transact', checks: [], writes: [own] } as const
  const scan = {
    ...spanOfPrefix(utf8(prefix)),
    reverse: false,
    keysOnly: true,
    entriesMax: 9,
    bytesMax: 99
  }
  return [
    put(`${prefix}k`),
    ...readsOf(`${prefix}k`),
    mutate({ type: 'increment', key, by: 1 }),
    mutate({ type: 'touch', key }),
    mutate({ type: 'delete', key }),
    { kind: 'scan', group: 1, scan, consistency: 'strong' },
    { ...LOG_READ, scans: [{ partitions, share: 9, scan }] },
    { ...LOG_READ, checks: [{ type: 'range', ...scan, partitions, stamp: 0 }] },
    { ...transact, checks: [{ type: 'range', ...scan, partitions, stamp: 0 }], hasOneResult: true },
    poll(node, prefix, 0),
    { ...transact, writes: [own, { type: 'delete', key }] },
    { ...transact, checks: [{ type: 'exists', key, exists: true }] },
    { ...transact, checks: [{ type: 'range', ...scan, group: 1, count: 0, digest: sha256('') }] },
    ...[{ shared: [key] }, { exclusive: [key] }, { spans: [scan] }].map((locks): CallOperation => {
      const set = { shared: [], exclusive: [], spans: [], ...locks }
      const request = { type: 'acquire', priority: { time: 0, id: 1 }, number: 0, ...set } as const
      return { kind: 'lock-set', group: 1, request }
    }),
    {
      ...transact,
      checks: [
        { type: 'lock', key: tagged, isInternal: false, token: 1, leasedKey: utf8('ada/{t}') }
      ],
      writes: [{ ...own, key: utf8('ada/{t}') }]
    },
    {
      ...transact,
      checks: [
        { type: 'lock', key: utf8('ada/{t}'), isInternal: false, token: 1, leasedKey: tagged }
      ],
      writes: [{ ...own, key: tagged }]
    },
    { kind: 'await-jobs', prefix: tagged, countMax: 1 },
    ...lockCalls(key, false, transact)
  ]
}

function lockCalls(
  key: Uint8Array,
  isInternal: boolean,
  transact: Extract<CallOperation, { kind: 'transact' }>
): CallOperation[] {
  return [
    { ...transact, checks: [{ type: 'lock', key, isInternal, token: 1 }] },
    { kind: 'lock-view', key, isInternal },
    { kind: 'await-grant', key, isInternal, number: 1 },
    {
      kind: 'mutate-lock',
      operation: { type: 'renew', entries: [{ key, isInternal, number: 1 }] }
    },
    { kind: 'mutate-lock', operation: { type: 'release', key, isInternal, token: 1 } },
    { kind: 'mutate-lock', operation: { type: 'leave', key, isInternal, ticket: 1 } },
    { kind: 'mutate-lock', operation: { type: 'acquire', key, isInternal, ...LOCK } }
  ]
}

test.each(['direct', 'forwarded'])('a user reaches only their own prefix: %s', (route) => {
  const secured = new SecuredCluster(route).enable()
  const [node = '', ...others] = secured.cluster.nodes.map(({ name }) => name)
  if (route === 'forwarded') secured.clientNetwork.setFirewall('ada', [node, ...others.slice(1)])
  const ada = secured.connect('ada')
  const codesOf = (calls: readonly CallOperation[], router = ada) => [
    ...new Set(calls.map((call) => secured.codeOf(router, call)))
  ]
  expect(codesOf(callsBelow('ada/', node))).toEqual(['ok'])
  for (const prefix of ['bob/', 'ada', ''])
    expect(codesOf(callsBelow(prefix, node))).toEqual(['forbidden'])
  const privileged: CallOperation[] = [
    ...lockCalls(utf8('ada/k'), true, { kind: 'transact', checks: [], writes: [] }),
    { kind: 'prospect' },
    { kind: 'sizes', node: 'node1' },
    { kind: 'usage', node },
    { kind: 'policy' },
    { kind: 'clients', node },
    policyCall({ type: 'user set', name: 'ada', roles: ['root'] }),
    mutate({ type: 'change-cluster', change: { type: 'drain', node } }),
    mutate({ type: 'claim', idempotency: { key: value, digest: sha256(''), notAfter: 0 } }),
    { kind: 'mutate', group: 1, operation: { type: 'sweep', keys: [utf8('bob/k')] } }
  ]
  expect(codesOf(privileged)).toEqual(['forbidden'])
  expect(codesOf([put('ada/k'), get('ada/k'), ...privileged], secured.keyClient)).toEqual([
    'unauthenticated'
  ])
  expect(secured.servers.some(({ forwarder }) => forwarder.sent > 0)).toBe(route === 'forwarded')
  expect(ada.view?.refusal?.message).toBe('user ada lacks the monitor permission')
  expect(ada.view?.map).not.toHaveProperty('policy')
  const status = secured.call(secured.connect('root'), { kind: 'prospect' })
  expect(status).toHaveProperty('placement.view.map.epoch')
  expect(status).not.toHaveProperty('placement.view.map.policy')
})

test("a user cannot read or disturb another user's session", () => {
  const secured = new SecuredCluster('sessions').enable()
  const [ada, bob] = [secured.connect('ada'), secured.connect('bob')]
  const writes = [{ type: 'increment', key: utf8('bob/{x}'), by: 42 }] as const
  secured.call(bob, { kind: 'transact', checks: [], writes })
  const group = groupOfPartition(partitionOf(utf8('x'), 2))
  const query = { kind: 'outcome', of: { session: bob.session, seq: 1, anchor: group } } as const
  expect(secured.call(bob, query)).toMatchObject({ result: { type: 'ended', committed: true } })
  expect(secured.call(ada, query)).toMatchObject({ result: { type: 'gone' } })
  for (const seq of [1, 1_000]) {
    const operation = { type: 'put', key: utf8('ada/{x}'), value } as const
    const command = encodeCommand({
      session: bob.session,
      seq,
      ackedUpTo: seq - 1,
      knownApplied: 1,
      operation
    })
    expect(secured.call(ada, { kind: 'forward', group, command })).toMatchObject({
      result: { type: 'written' }
    })
  }
  expect(secured.codeOf(bob, put('bob/{x}'))).toBe('ok')
})

test.each([
  [{ type: 'role set', role: roleOf('ada') }, 'forbidden'],
  [{ type: 'user remove', name: 'ada' }, 'unauthenticated'],
  [{ type: 'user token', name: 'ada', token: userOf('renewed').token }, 'unauthenticated']
] as const)('open polls on all nodes end within a second: %#', (change, code) => {
  const secured = new SecuredCluster(change.type).enable()
  const ada = secured.connect('ada')
  const outcomes: CallOutcome[] = []
  for (const { name } of secured.cluster.nodes.slice(0, 3)) {
    ada.call(poll(name, 'ada/', 2_000), { timeoutMs: 5_000 }, (outcome) => outcomes.push(outcome))
  }
  secured.cluster.run(500)
  expect(outcomes).toEqual([])
  expect(secured.change(change)).toBe('')
  secured.cluster.run(1_000)
  expect(outcomes.map((outcome) => outcome.ok || outcome.failure.code)).toEqual([code, code, code])
  secured.cluster.run(2_000)
  expect(secured.codeOf(ada, put('ada/k'))).toBe(code)
})

test('a lock that is no longer allowed is lost, and the others of its partition are kept', () => {
  const secured = new SecuredCluster('locks').enable()
  const { locks } = routerContext(secured.connect('ada'))
  const options = { timeoutMs: 5_000 }
  const held = ['ada/kept{x}', 'ada/lost{x}'].map((key) => {
    const spec = { ...LOCK, key: utf8(key), isInternal: false, ttlMs: 3_000, waitMs: 0 }
    const outcome = awaitResult<LockOutcome>(secured.cluster, (done) =>
      locks.acquire(spec, options, done)
    )
    return outcome.ok ? locks.hold(outcome.grant, options) : undefined
  })
  secured.change({ type: 'role set', role: roleOf('ada', { lock: [utf8('ada/kept')] }) })
  secured.cluster.run(4_000)
  expect(held.map((lock) => lock?.isHeld)).toEqual([true, false])
})

test('a token expires on an open link', () => {
  const secured = new SecuredCluster('expiry').enable()
  const { token } = userOf('ada', Math.ceil((secured.servers[0] as NodeServer).time.now()) + 3_000)
  secured.change({ type: 'user token', name: 'ada', token })
  const ada = secured.connect('ada')
  expect(secured.codeOf(ada, put('ada/k'))).toBe('ok')
  secured.cluster.run(3_200)
  expect(secured.codeOf(ada, get('ada/k'))).toBe('unauthenticated')
})

test('a token is not sent to a node of another cluster', () => {
  const secured = new SecuredCluster('identity').enable()
  const stranger = secured.connect('eve', {
    ...tokenOf('ada'),
    identity: publicKeyOf(sha256('other'))
  })
  expect(secured.call(stranger, get('ada/k'))).toMatchObject({
    failure: { code: 'unauthenticated', message: expect.stringContaining('another cluster') }
  })
  expect(secured.audit.filter(({ address }) => address === 'eve')).toEqual([])
})

test('enabling needs an admin and every node, and the last admin stays', () => {
  const secured = new SecuredCluster('enable')
  const enable = { type: 'auth enable', now: 0 } as const
  expect(secured.change(enable)).toMatch(/no user is an admin/)
  expect(
    secured.change({ type: 'user add', user: userOf('ada'), identityKey: IDENTITY_KEY })
  ).toMatch(/no role ada/)
  secured.kill(nodeAt(secured, 2))
  secured.change({ type: 'user import', policy: USERS })
  secured.cluster.run(2_000)
  expect(secured.change(enable)).toContain(`node ${nodeAt(secured, 2).name} does not accept tokens`)
  expect(secured.codeOf(secured.keyClient, put('bob/k'))).toBe('ok')
  expect(secured.codeOf(secured.connect('ada'), put('bob/k'))).toBe('forbidden')
  const reports = secured.servers.map(({ clientLinks }) =>
    CLIENT_REPORT.decode(clientLinks.report(''))
  )
  const addresses = new Set(reports.flatMap(({ clients }) => clients.map(({ address }) => address)))
  expect([...addresses]).toEqual([secured.cluster.clients[0]?.name])

  nodeAt(secured, 2).boot()
  secured.cluster.run(3_000)
  secured.enable()
  expect(secured.change({ type: 'user remove', name: 'root' })).toMatch(/no admin would be left/)
  expect(secured.change({ type: 'role set', role: roleOf('root') })).toMatch(
    /no admin would be left/
  )
  expect(secured.change({ type: 'role remove', name: 'ada' })).toMatch(/user ada has the role/)
  expect(secured.change({ type: 'role add', role: roleOf('ada') })).toMatch(/already exists/)
})

test('nodes require tokens from their first moment after a power loss, and when they join', () => {
  const secured = new SecuredCluster('restart').enable()
  const ada = secured.connect('ada')
  expect(secured.codeOf(ada, put('ada/k'))).toBe('ok')
  secured.kill(nodeAt(secured, 2))
  expect(secured.change({ type: 'user remove', name: 'bob' })).toBe('')
  for (const node of secured.cluster.nodes) secured.kill(node)
  for (const node of secured.cluster.nodes) node.boot()
  expect(secured.servers.map(({ access }) => access.isEnabled)).toEqual([true, true, true, false])
  secured.cluster.run(10_000)
  for (const { access } of secured.servers) {
    expect(access.policy).toMatchObject({
      isEnabled: true,
      users: [{ name: 'ada' }, { name: 'root' }]
    })
    expect(access.policy.listeners).toHaveLength(4)
  }
  expect(secured.codeOf(ada, put('ada/k'))).toBe('ok')
  expect(secured.audit).toContainEqual(expect.objectContaining({ call: 'node join' }))
})

test("failed logins are slowed down for their address, but never a user's token", () => {
  const secured = new SecuredCluster('throttle').enable()
  const { access } = secured.servers[0] as NodeServer
  const answers: string[] = []
  const login = (token: string, address: string): void =>
    access.login(token, { address, via: 'http' }, (result) =>
      answers.push(result.ok ? result.caller.user : result.failure.code)
    )
  for (let i = 0; i < 8; i++) login(`wrong${i}`, 'a')
  expect(answers.splice(0)).toHaveLength(3)
  login(HTTP_TOKEN, 'a')
  login(HTTP_TOKEN, 'b')
  login(formatToken(tokenOf('ada')), 'a')
  expect(answers.splice(0)).toEqual(['overloaded', '(http-token)', 'ada'])
  secured.cluster.run(2_000)
  expect(answers).toEqual(Array(4).fill('unauthenticated'))
})

test('the audit log has logins, writes, refusals and changes, and can be required', () => {
  const secured = new SecuredCluster('audit').enable()
  const ada = secured.connect('ada')
  for (const call of [put('ada/k'), get('ada/k'), get('bob/k')]) secured.call(ada, call)
  secured.change({ type: 'user token', name: 'bob', token: userOf('renewed').token })
  expect(secured.audit).toContainEqual(expect.objectContaining({ event: 'login', user: 'ada' }))
  expect(secured.audit.filter(({ event }) => event !== 'login').slice(-3)).toMatchObject([
    { event: 'write', user: 'ada', address: 'ada', call: 'put', keys: ['ada/k'], outcome: 'ok' },
    { event: 'refusal', user: 'ada', call: 'get', keys: ['bob/k'], outcome: 'forbidden' },
    { event: 'change', user: 'root', call: 'user token', outcome: 'ok' }
  ])
  expect(secured.audit.findLast(({ event }) => event === 'change')?.details).toEqual({
    name: 'bob'
  })

  secured.isAuditDiskFull = true
  expect(secured.codeOf(ada, put('ada/{k}1'))).toBe('ok')
  expect(secured.codeOf(ada, put('ada/{k}2'))).toBe('unavailable')
  expect(secured.servers.flatMap(({ readiness }) => readiness.problems)).toContain(
    'the audit log cannot be written'
  )
  secured.isAuditDiskFull = false
  secured.cluster.run(200)
  expect(secured.codeOf(ada, put('ada/{k}3'))).toBe('ok')
  const written = secured.audit.filter(({ event }) => event === 'write').flatMap(({ keys }) => keys)
  expect(written).toEqual(['ada/k', 'ada/{k}1', 'ada/{k}3'])

  // Only an exact repetition of a range is left out.
  const caller = secured.servers[0]?.access.anonymous({ address: 'repeats', via: 'client' })
  const range = (prefix: string) =>
    ({ permission: 'read', span: spanOfPrefix(utf8(prefix)) }) as const
  for (const others of [[], [], [range('b')], [{ permission: 'read', key: utf8('c') } as const]]) {
    caller?.authorize({ call: 'transaction', category: 'read', needs: [range('a'), ...others] })
  }
  expect(secured.audit.filter(({ address }) => address === 'repeats')).toHaveLength(3)
})

test('a forbidden read of a transaction fails no other read of its turn', () => {
  const secured = new SecuredCluster('forbidden read', { logs: 1 }).enable()
  const context = createCallContext(secured.connect('ada'))
  secured.cluster.run(1_000)
  const loop = new TransactionRetries(context, { timeoutMs: 5_000 })
  const codes: Record<string, string> = {}
  for (const key of ['ada/a', 'bob/a', 'ada/b']) {
    spawn(readAll(loop, { keys: [utf8(key)], consistency: 'strong' }), (read) => {
      codes[key] = read.ok ? 'ok' : read.failure.code
    })
  }
  secured.cluster.run(1_000)
  expect(codes).toEqual({ 'ada/a': 'ok', 'bob/a': 'forbidden', 'ada/b': 'ok' })
})

test('a forbidden watch fails before it starts', () => {
  const secured = new SecuredCluster('forbidden watch').enable()
  const context = createCallContext(secured.connect('ada'))
  secured.cluster.run(1_000)
  const firstOf = (prefix: string, initial: boolean): unknown => {
    const target = { span: spanOfPrefix(utf8(prefix)), groupsOf: () => [1, 2] }
    const spec = { ...target, timeoutMs: 5_000, initial, checksPermission: true }
    return awaitResult(secured.cluster, (done) => {
      const watch = openWatch(context, spec, () => {
        done(watch.take()?.type ?? watch.failure?.code)
        watch.close()
      })
      watch.start()
    })
  }
  expect([firstOf('bob/', false), firstOf('bob/', true)]).toEqual(['forbidden', 'forbidden'])
  expect([firstOf('ada/', false), firstOf('ada/', true)]).toEqual(['progress', 'reset'])
  expect(secured.audit).toContainEqual(expect.objectContaining({ event: 'refusal', call: 'watch' }))
})
