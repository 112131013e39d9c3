import { decodeJwt, SignJWT } from 'jose'
import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { VISITOR_HEADER } from '../../../src/client/auth/visitor-token.ts'
import { openClient } from '../../../src/client/connect.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import { mirror } from '../../../src/client/watches/mirror.ts'
import { Accounts } from '../../../src/core/auth/accounts.ts'
import { Visitors } from '../../../src/core/auth/visitors.ts'
import type { IssueOptions } from '../../../src/layers/tokens/index.ts'
import { issuerKeysOf } from '../../../src/layers/tokens/issuer-keys.ts'
import { HOUR_MS, setHistory } from '../../support/backup/snapshot-fixture.ts'
import { IDENTITY_KEY, roleOf, tokenOf, userOf } from '../../support/server/users.ts'
import { RawClient } from '../redis/raw-client.ts'
import { issuerOf, securedNode, TRANSPORTS, userToken, visitorToken } from './secured-node.ts'

const { node, change, open, http, seedsFor } = await securedNode()
const FORBIDDEN = { code: 'forbidden' }
const WHOAMI = 'GET /v1/whoami'

test.each(TRANSPORTS)('two devices reach only the prefixes of their token: %s', async (via) => {
  const token = await visitorToken()
  await using phone = await open(token, via)
  await using laptop = await open(token, via)
  await phone.put('ada/eve/cart', via)
  expect(await laptop.get('ada/eve/cart')).toBe(via)
  await expect(phone.get('ada/other')).rejects.toMatchObject(FORBIDDEN)
  await expect(phone.put('ada/other', 1)).rejects.toMatchObject(FORBIDDEN)
})

test('a verification that fails refuses its login, and makes room for the next', async () => {
  const token = await visitorToken()
  const accounts = new Accounts(node.server.membership.map)
  const verifyToken = () => Promise.reject(new Error('no Ed25519'))
  const visitors = new Visitors({ accounts: () => accounts, time: Date.now, verifyToken })
  for (let login = 0; login < 1_100; login++) {
    const result = new Promise((done) => visitors.login(token, { address: '', via: 'http' }, done))
    expect(await result).toHaveProperty(
      'message',
      'the visitor token could not be verified: no Ed25519'
    )
  }
})

test('a visitor has only what its issuer has at present', async () => {
  const token = await visitorToken({ read: [''], write: ['bob/'] })
  const identity = JSON.parse((await http(token, WHOAMI)).slice(4))
  expect(identity).toMatchObject({ user: 'ada/eve', read: ['ada/'], write: [], lock: ['ada/eve/'] })
  await using kv = await open(token)
  await expect(kv.put('bob/k', 1)).rejects.toMatchObject(FORBIDDEN)
  await kv.get('ada/k')
  await change({ type: 'role set', role: roleOf('ada', { read: [utf8('ada/public/')] }) })
  await expect(kv.get('ada/k')).rejects.toMatchObject(FORBIDDEN)
  await kv.get('ada/public/k')
})

test("an admin's visitor is refused wherever prefixes are not enough", async () => {
  const token = await visitorToken({ read: [''], write: [''] }, 'root')
  for (const path of ['/v1/cluster', '/metrics', '/v1/live', '/v1/redis'])
    expect(await http(token, `GET ${path}`), path).toMatch(/^403/)
  using redis = new RawClient(new URL(String(node.urls.redis)))
  await redis.send(`auth ${token}`).expect(/^-WRONGPASS .* does not work with Redis/)
  const { router } = await openClient({ seeds: seedsFor('WebSocket'), token, timeout: 60_000 })
  const calls: readonly CallOperation[] = [
    { kind: 'policy' },
    { kind: 'evaluate', group: 1, body: utf8('') },
    { kind: 'backup', group: 1, query: { type: 'cut', id: '0'.repeat(32), prefix: utf8('') } }
  ]
  for (const call of calls) {
    const outcome = await new Promise((done) => router.call(call, { timeoutMs: 60_000 }, done))
    expect(outcome, call.kind).toMatchObject({ failure: FORBIDDEN })
  }
  await new Promise<void>((done) => router.close(done))
})

test("a visitor's transaction never keeps out the writer of a key that it reads", async () => {
  await using backend = await open(userToken('ada'))
  await using kv = await open(await visitorToken({ read: ['ada/'] }))
  const refusals = node.server.access.refusals.forbidden ?? 0
  let attempts = 0
  await kv.transaction(async (tx) => {
    tx.put('ada/eve/seen', (await tx.get('ada/stock')) ?? 0)
    if (++attempts <= 6) await backend.put('ada/stock', attempts, { timeout: 5_000 })
  })
  expect(await kv.get('ada/eve/seen')).toBe(6)
  expect(node.server.access.refusals.forbidden).toBeGreaterThan(refusals)
})

test("a visitor cannot release, renew or lease with another's lock", async () => {
  const lock = ['ada/cards/']
  const annToken = await visitorToken({ subject: 'ann', lock, write: ['ada/cards/{1}/ann'] })
  const bobToken = await visitorToken({ subject: 'bob', lock, write: ['ada/cards/{1}/bob'] })
  await using backend = await open(userToken('ada'))
  await using ann = await open(annToken)
  await using bob = await open(bobToken)
  const held = await ann.lock('ada/cards/{1}')
  await ann.put('ada/cards/{1}/ann', 'editing', { lease: held })
  const path = '/v1/locks/ada/cards/%7B1%7D'
  const foreign = /^403 .*the lock was not granted to ada\/bob/
  const renewal = JSON.stringify({ token: held.token, ttl: 1_000 })
  expect(await http(bobToken, `DELETE ${path}?token=${held.token}`)).toMatch(foreign)
  expect(await http(bobToken, `PUT ${path}`, renewal)).toMatch(foreign)
  // Such a number could become the token of a grant that is on its way.
  expect(await http(bobToken, `DELETE ${path}?token=${held.token + 99}`)).toMatch(foreign)
  const fence = { key: held.key, token: held.token }
  await expect(bob.put('ada/cards/{1}/bob', 1, { lease: fence })).rejects.toMatchObject(FORBIDDEN)
  await bob.put('ada/cards/{1}/bob', 1, { fence })
  expect(await backend.get('ada/cards/{1}/ann')).toBe('editing')
  // Another device of the same visitor may release the lock, and so may a user.
  expect(await http(annToken, `DELETE ${path}?token=${held.token}`)).toMatch(/^200/)
  expect(await http(annToken, `DELETE ${path}?token=${held.token}`)).toContain('lock_lost')
  const { token } = JSON.parse((await http(bobToken, `POST ${path}`, '{}')).slice(4))
  expect(await http(userToken('ada'), `DELETE ${path}?token=${token}`)).toMatch(/^200/)
})

test("a visitor cannot leave or await another's lock, or see an internal one", async () => {
  const key = utf8('ada/eve/seat')
  const seeds = seedsFor('WebSocket')
  const routerOf = async (subject: string) =>
    (await openClient({ seeds, token: await visitorToken({ subject }), timeout: 60_000 })).router
  const [ann, bob] = [await routerOf('ann'), await routerOf('bob')]
  const call = (router: typeof ann, operation: CallOperation) =>
    new Promise<CallOutcome>((done) => router.call(operation, { timeoutMs: 5_000 }, done))
  const acquire = async (): Promise<number> => {
    const mode = { isInternal: false, shared: false, wait: true, ttlMs: 30_000, owner: '' }
    const operation = { type: 'acquire', key, ...mode } as const
    const { result } = (await call(ann, { kind: 'mutate-lock', operation })) as {
      result: { token?: number; ticket?: number }
    }
    return result.token ?? result.ticket ?? 0
  }
  await acquire()
  const ticket = await acquire()
  const calls: readonly CallOperation[] = [
    { kind: 'await-grant', key, isInternal: false, number: ticket },
    { kind: 'mutate-lock', operation: { type: 'leave', key, isInternal: false, ticket } }
  ]
  for (const operation of calls)
    expect(await call(bob, operation), operation.kind).toMatchObject({ failure: FORBIDDEN })
  for (const operation of calls.slice(1))
    expect(await call(ann, operation), operation.kind).toMatchObject({ ok: true })
  const internal = { kind: 'lock-view', key, isInternal: true } as const
  expect(await call(ann, internal)).toMatchObject({ failure: FORBIDDEN })
  for (const router of [ann, bob]) await new Promise<void>((done) => router.close(done))
})

test("a visitor's lock has at most the lifetime of its token, or a minute", async () => {
  const [short, long] = [await visitorToken({ ttl: 30_000 }), await visitorToken({ ttl: 600_000 })]
  const tooLong = /^403 .*has a ttl of 60001 ms; the maximum for this visitor token is 60000 ms/
  expect(await http(short, 'POST /v1/locks/ada/eve/a', '{"ttl":60001}')).toMatch(tooLong)
  const granted = await http(short, 'POST /v1/locks/ada/eve/a', '{"ttl":60000}')
  const renewal = JSON.stringify({ token: JSON.parse(granted.slice(4)).token, ttl: 60_001 })
  expect(await http(short, 'PUT /v1/locks/ada/eve/a', renewal)).toMatch(tooLong)
  await using kv = await open(long)
  await expect(kv.lock('ada/eve/b', { ttl: 700_000 })).rejects.toMatchObject(FORBIDDEN)
  await kv.lock('ada/eve/b', { ttl: 600_000 })
})

test("a token ends with its issuer's token", async () => {
  const token = await visitorToken()
  const valid = (await issuerOf('ada')).token
  for (const ended of [{ ...valid, expiresAt: 1 }, (await issuerOf('next')).token]) {
    await change({ type: 'user token', name: 'ada', token: valid })
    await using kv = await open(token)
    await change({ type: 'user token', name: 'ada', token: ended })
    await expect(kv.get('ada/eve/k')).rejects.toMatchObject({ code: 'unauthenticated' })
    expect(await http(token, WHOAMI)).toMatch(/^401.*no current issuer/)
  }
  expect(await http(await visitorToken({}, 'bob'), WHOAMI)).toMatch(/^401.*without --issuer/)
})

async function signed(secret: Uint8Array, changes = {}, header = {}): Promise<string> {
  const jwt = new SignJWT({ ...decodeJwt<object>(await visitorToken()), ...changes })
  return jwt
    .setProtectedHeader({ ...VISITOR_HEADER, ...header })
    .sign((await issuerKeysOf(secret)).privateKey)
}

test('nothing that the cluster stores signs a valid token', async () => {
  const { issuerKey } = (await issuerOf('ada')).token
  const valid = await signed(tokenOf('ada').secret)
  const tokens = [
    ...[userOf('ada').token.hash, IDENTITY_KEY, issuerKey].map((stored) => signed(stored)),
    new SignJWT(decodeJwt(valid))
      .setProtectedHeader({ ...VISITOR_HEADER, alg: 'HS256' })
      .sign(issuerKey),
    ...['', '.', '.!', '.AA', '.a.b'].map((signature) => valid.replace(/\.[^.]*$/, signature))
  ]
  expect(await http(valid, WHOAMI)).toMatch(/^200/)
  for (const token of [...tokens, ...tokens])
    expect(await http(await token, WHOAMI)).toMatch(/^401.*signature/)
})

test('a node refuses invalid claims, even if the issuer has signed them', async () => {
  const later = Math.round(Date.now() / 1_000) + 25 * 3_600
  const times = [{ exp: 1 }, { exp: undefined }, { exp: later }, { iat: later }, { nbf: later }]
  for (const claims of [
    ...times,
    { nbf: Date.now() / 1_000 + 240 },
    { aud: 'A'.repeat(43) },
    { sub: '' },
    { read: 'ada/' },
    { iss: 'ada' },
    { aud: [] },
    { nbf: '1' }
  ]) {
    const token = await signed(tokenOf('ada').secret, claims)
    const named = `claim ${Object.keys(claims)}`
    expect(await http(token, WHOAMI)).toMatch(new RegExp(`^401.*${named}`))
    for (const via of TRANSPORTS) await expect(open(token, via)).rejects.toThrow(named)
  }
  const untyped = await signed(tokenOf('ada').secret, {}, { typ: 'JWT' })
  expect(await http(untyped, WHOAMI)).toMatch(/^401.*parameter typ/)
  for (const via of TRANSPORTS) await expect(open(untyped, via)).rejects.toThrow('parameter typ')
})

test.each(TRANSPORTS)('a token may have the forms that other libraries write: %s', async (via) => {
  const ahead = Math.floor(Date.now() / 1_000) + 60.5
  const aud = ['https://example.com', decodeJwt(await visitorToken()).aud]
  const claims = { aud, iat: ahead, nbf: ahead, exp: ahead + 600, write: null, lock: undefined }
  const header = { alg: 'Ed25519', typ: 'application/KeyMesh+JWT', kid: '1' }
  await using kv = await open(await signed(tokenOf('ada').secret, claims, header), via)
  expect(await kv.has('ada/eve/none')).toBe(false)
  await expect(kv.put('ada/eve/none', 1)).rejects.toMatchObject(FORBIDDEN)
})

test('issueToken refuses invalid options', async () => {
  const prefixes = ['ada/', [1], ['\ud800'], ['k'.repeat(4_000)]].map((read) => ({ read }))
  const others = [{ subject: 'a b' }, { ttl: 60 }, { ttl: 1e9 }, { admin: true }]
  for (const options of [...prefixes, ...others, { read: [], write: [], lock: [] }])
    await expect(visitorToken(options as Partial<IssueOptions>)).rejects.toMatchObject({
      code: 'invalid_argument'
    })
})

test('a visitor gets a consistent mirror and a feed only of what it may read', async () => {
  await using root = await open(userToken('root'))
  await setHistory(root, HOUR_MS)
  await using kv = await open(await visitorToken())
  await kv.put('ada/eve/list/a', 1)
  await using copy = await mirror(kv, { prefix: 'ada/eve/list/', consistent: true })
  const changed = copy.changes().next()
  await kv.batch([{ delete: 'ada/eve/list/a' }, { put: 'ada/eve/list/b', value: 1 }])
  expect((await changed).value.size).toBe(2)
  await expect(kv.changes({ prefix: 'ada/' }).next()).rejects.toMatchObject(FORBIDDEN)
  await expect(mirror(kv, { consistent: true })).rejects.toMatchObject(FORBIDDEN)
})
