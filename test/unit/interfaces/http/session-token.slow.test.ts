import * as fc from 'fast-check'
import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest'
import { failure } from '../../../../src/base/protocol/errors.ts'
import { VALUE_BYTES_MAX } from '../../../../src/base/protocol/limits.ts'
import type { ObservedExpiry } from '../../../../src/base/protocol/reads/read.ts'
import type { MinApplied } from '../../../../src/client/routing/calls/types.ts'
import type { HttpServer } from '../../../../src/interfaces/http/server.ts'
import {
  decodeToken,
  encodeToken,
  hasSeenExpire,
  readInSession,
  type SessionState,
  stateAfter,
  TOKEN_LENGTH_MAX,
  TOKEN_PATTERN
} from '../../../../src/interfaces/http/session-token.ts'
import { scaled } from '../../../scale.ts'
import { FakeBackend, startTestServer, viewOf } from './fake-backend.ts'

const CLUSTER_ID = '0123456789abcdef0123456789abcdef'
const OTHER_CLUSTER_ID = 'fedcba9876543210fedcba9876543210'

const minAppliedOf = (token: string | undefined, id: string) => decodeToken(token, id).minApplied
const tokenAfter = (
  minApplied: SessionState['minApplied'],
  id: string,
  observed: Parameters<typeof stateAfter>[1][number]
): string => encodeToken(stateAfter({ minApplied }, [observed]), id) ?? ''

const number = fc.integer({ min: 1, max: Number.MAX_SAFE_INTEGER })
const seen = fc.record({
  group: fc.nat({ max: 0xffff_ffff }),
  applied: number,
  observedExpiry: fc.option(fc.record({ revision: number, expiresAt: number }), { nil: undefined })
})

test('a token keeps the highest index observed for each group', async () => {
  await fc.assert(
    fc.property(fc.array(seen, { minLength: 1, maxLength: 50 }), (responses) => {
      let token: string | undefined
      const expected = new Map<number, MinApplied>()
      for (const response of responses) {
        token = tokenAfter(minAppliedOf(token, CLUSTER_ID), CLUSTER_ID, response)
        const { applied = 0, observedExpiry } = expected.get(response.group) ?? {}
        expected.set(response.group, {
          applied: Math.max(response.applied, applied),
          ...latest(response.observedExpiry, observedExpiry)
        })
      }
      expect(new Map(minAppliedOf(token, CLUSTER_ID))).toEqual(expected)
      expect(token).toMatch(new RegExp(TOKEN_PATTERN))
    })
  )
})

/** Merges two expiries, and omits the field if there are none. */
function latest(
  one: ObservedExpiry | undefined,
  other: ObservedExpiry | undefined
): Pick<MinApplied, 'observedExpiry'> {
  if (one === undefined && other === undefined) return {}
  const { revision = 0, expiresAt = 0 } = other ?? {}
  const observedExpiry = {
    revision: Math.max(revision, one?.revision ?? 0),
    expiresAt: Math.max(expiresAt, one?.expiresAt ?? 0)
  }
  return { observedExpiry }
}

test('the token format is stable, because clients store tokens', () => {
  const one = tokenAfter(minAppliedOf(undefined, CLUSTER_ID), CLUSTER_ID, { group: 5, applied: 77 })
  expect(one).toBe('1.0123456789abcdef.5-25')
  const two = tokenAfter(minAppliedOf(one, CLUSTER_ID), CLUSTER_ID, { group: 40, applied: 36 ** 5 })
  expect(two).toBe('1.0123456789abcdef.5-25_14-100000')
  expect(tokenAfter(minAppliedOf(two, CLUSTER_ID), CLUSTER_ID, { group: 5, applied: 3 })).toBe(two)
  const observedExpiry = { revision: 36, expiresAt: 36 ** 2 }
  const three = tokenAfter(minAppliedOf(two, CLUSTER_ID), CLUSTER_ID, {
    group: 5,
    applied: 3,
    observedExpiry
  })
  expect(three).toBe('1.0123456789abcdef.5-25-10-100_14-100000')
  expect(tokenAfter(minAppliedOf(three, CLUSTER_ID), CLUSTER_ID, { group: 5, applied: 3 })).toBe(
    three
  )
})

test.each([
  '',
  'x',
  '1.0123456789abcdef.',
  '1.0123456789abcdef',
  '1.0123456789ABCDEF.5-25',
  '2.0123456789abcdef.5-25',
  '2.0123456789abcdef..',
  '2.0123456789abcdef.1-1-1.5-25',
  '2.0123456789abcdef..5-25_5-25',
  '3.0123456789abcdef..5-25',
  '1.0123456789abcdef.5-25_',
  '1.0123456789abcdef.5_25',
  '1.0123456789abcdef_5-25',
  '1.0123456789abcdef.5-25-1',
  '1.0123456789abcdef.5-25-01-1',
  '1.0123456789abcdef.5-25-1-1-1',
  '1.0123456789abcdef.5-25-1-zzzzzzzzzzzzz',
  '1.0123456789abcdef.05-25',
  '1.0123456789abcdef.5-025',
  '1.0123456789abcdef.6-1_5-1',
  '1.0123456789abcdef.5-1_5-2',
  '1.0123456789abcdef.zzzzzzzz-1',
  '1.0123456789abcdef.5-zzzzzzzzzzzzz',
  '1.0123456789abcdef.5-1, 1.0123456789abcdef.5-2'
])('%j is rejected as a token', (text) => {
  expect(() => minAppliedOf(text, CLUSTER_ID)).toThrow(/keymesh-session/)
})

test('every accepted token is in canonical form', async () => {
  const text = fc.stringMatching(/^1\.0123456789abcdef\.[0-9a-z_-]{1,30}$/)
  await fc.assert(
    fc.property(text, (token) => {
      try {
        minAppliedOf(token, CLUSTER_ID)
      } catch {
        return
      }
      const minApplied = minAppliedOf(token, CLUSTER_ID)
      const [[group = 0, { applied } = { applied: 0 }] = []] = minApplied
      expect(tokenAfter(minApplied, CLUSTER_ID, { group, applied })).toBe(token)
    })
  )
})

test('a token of another cluster is rejected once the cluster id is known', () => {
  const token = tokenAfter(minAppliedOf(undefined, CLUSTER_ID), OTHER_CLUSTER_ID, {
    group: 1,
    applied: 1
  })
  expect(() => minAppliedOf(token, CLUSTER_ID)).toThrow(/another cluster/)
  expect(minAppliedOf(token, '')).toEqual(new Map([[1, { applied: 1 }]]))
})

/** One request to a cluster of 1,000 groups whose followers lag by `behind` entries. */
const step = fc.record({
  kind: fc.oneof(
    { weight: 100, arbitrary: fc.constantFrom('write', 'strong', 'session', 'eventual') },
    { weight: 1, arbitrary: fc.constant('wide') }
  ),
  group: fc.nat({ max: 999 }),
  behind: fc.nat({ max: 50 })
})

test('with 1,000 partitions, tokens stay short and session reads monotonic', async () => {
  await fc.assert(
    fc.property(fc.array(step, { minLength: 500, maxLength: 800 }), (steps) => {
      const committed = new Map<number, number>()
      const seenOf = new Map<number, number>()
      let token: string | undefined
      for (const { kind, group: first, behind } of steps) {
        const state = decodeToken(token, CLUSTER_ID)
        const groups = kind === 'wide' ? Array.from({ length: 1_000 }, (_, i) => i) : [first]
        const isEventual = kind === 'eventual'
        const observed = groups.map((group) => {
          const latest = (committed.get(group) ?? 1_000_000) + (kind === 'write' ? 1 : 0)
          committed.set(group, latest)
          const options = readInSession('session', state, [group]).readOptions
          const replica = Math.max(latest - behind, options.minApplied?.get(group)?.applied ?? 0)
          const isFollowerRead =
            isEventual || (kind === 'session' && options.consistency === 'session')
          const applied = isEventual ? latest - behind : isFollowerRead ? replica : latest
          const seen = seenOf.get(group) ?? 0
          if (kind === 'session') expect(applied).toBeGreaterThanOrEqual(seen)
          seenOf.set(group, Math.max(seen, applied))
          return { group, applied }
        })
        token = encodeToken(stateAfter(state, observed, isEventual), CLUSTER_ID) ?? ''
        expect(token.length).toBeLessThanOrEqual(TOKEN_LENGTH_MAX)
        expect(token).toMatch(new RegExp(TOKEN_PATTERN))
      }
    }),
    { numRuns: scaled(1, 6), endOnFailure: true }
  )
})

const many = Array.from({ length: 4_096 }, (_, i) => ({ group: i + 1, applied: 1_000_000 + i }))

test('a token that would be too long gets version 2', () => {
  const state = stateAfter({ minApplied: new Map() }, many)
  expect(encodeToken(state, CLUSTER_ID)).toMatch(/^2\./)
})

test('a key seen to expire stays absent after its group is omitted', () => {
  const observedExpiry = { revision: 7, expiresAt: 5_000 }
  const afterExpiry = stateAfter({ minApplied: new Map() }, [
    { group: 4_000, applied: 9, observedExpiry }
  ])
  const state = decodeToken(
    encodeToken(stateAfter(afterExpiry, many.slice(0, 3_000)), CLUSTER_ID),
    CLUSTER_ID
  )
  expect(state.omitted).toEqual({ observedExpiry })
  const read = readInSession('session', state, [4_000])
  expect(read).toEqual({ readOptions: { consistency: 'strong' }, observedExpiry })
  const record = { value: Uint8Array.of(1), revision: 7, expiresAt: 5_000, expiresInMs: 3 }
  expect(hasSeenExpire(record, read.observedExpiry)).toBe(true)
  expect(hasSeenExpire({ ...record, revision: 8 }, read.observedExpiry)).toBe(false)
})

let server: HttpServer
let backend: FakeBackend

beforeAll(async () => {
  ;({ server } = await startTestServer())
})
beforeEach(() => {
  backend = new FakeBackend()
  server.serve(backend)
})
afterAll(() => server.stop(0))

interface SessionResponse {
  readonly status: number
  readonly session: string | null
  readonly staleness: string | null
  readonly text: string
}

async function send(path: string, init: RequestInit = {}): Promise<SessionResponse> {
  const response = await fetch(new URL(path, server.url), init)
  const { status, headers } = response
  const session = headers.get('keymesh-session')
  const staleness = headers.get('keymesh-staleness-ms')
  return { status, session, staleness, text: await response.text() }
}

const tokenWith = (pairs: string): string => `1.0123456789abcdef.${pairs}`
const withToken = (pairs: string): RequestInit => ({
  headers: { 'keymesh-session': tokenWith(pairs) }
})

test('key responses include the token, also with 304, 404 and 412', async () => {
  const put = { method: 'PUT', body: '1' }
  expect(await send('/v1/kv/a', put)).toMatchObject({ status: 200, session: tokenWith('1-1') })
  backend.applied = 9
  const increment = { method: 'POST' }
  expect((await send('/v1/kv/a/increment', increment)).session).toBe(tokenWith('1-9'))
  expect(await send('/v1/kv/a')).toMatchObject({ status: 200, session: tokenWith('1-9') })
  const known = { headers: { 'if-none-match': '"2"' } }
  expect(await send('/v1/kv/a', known)).toMatchObject({ status: 304, session: tokenWith('1-9') })
  expect(await send('/v1/kv/b')).toMatchObject({ status: 404, session: tokenWith('1-9') })
  const stale = { ...put, headers: { 'if-match': '"7"' } }
  expect(await send('/v1/kv/a', stale)).toMatchObject({ status: 412, session: tokenWith('1-9') })
  expect((await send('/v1/kv/a', { method: 'DELETE' })).session).toBe(tokenWith('1-9'))
  expect((await send('/v1/kv/a', { method: 'DELETE' })).session).toBe(tokenWith('1-9'))
})

test('minApplied of a session read comes only from its token', async () => {
  backend.applied = 50
  const read = '/v1/kv/a?consistency=session'
  await send(read)
  expect(backend.operations.at(-1)).toMatchObject({ consistency: 'session', minApplied: new Map() })
  backend.group = 2
  expect((await send(read, withToken('1-a_3-7'))).session).toBe(tokenWith('1-a_2-1e_3-7'))
  const minApplied = new Map([
    [1, { applied: 10 }],
    [3, { applied: 7 }]
  ])
  expect(backend.operations.at(-1)).toMatchObject({ minApplied })
  await send('/v1/kv/a', withToken('1-a'))
  expect(backend.operations.at(-1)).not.toHaveProperty('minApplied')
})

test('a backend failure echoes the token', async () => {
  backend.forcedFailure = failure('unavailable', 'planted')
  expect(await send('/v1/kv/a', withToken('1-a'))).toMatchObject({
    status: 503,
    session: tokenWith('1-a')
  })
  expect(await send('/v1/kv/a')).toMatchObject({ status: 503, session: null })
})

test('an invalid request echoes the token', async () => {
  const { headers = {} } = withToken('1-a')
  const observed = { status: 400, session: tokenWith('1-a') }
  expect(await send('/v1/kv/a?ttl=5', { headers })).toMatchObject(observed)
  const invalid = { method: 'PUT', body: 'v', headers: { ...headers, 'if-match': 'x' } }
  expect(await send('/v1/kv/a', invalid)).toMatchObject(observed)
  const increment = { method: 'POST', body: '{"by":"x"}', headers }
  expect(await send('/v1/kv/a/increment', increment)).toMatchObject(observed)
  const large = { method: 'PUT', body: 'v'.repeat(VALUE_BYTES_MAX + 1), headers }
  expect(await send('/v1/kv/a', large)).toMatchObject({ status: 413, session: tokenWith('1-a') })
})

test('eventual reads report their staleness, also for missing keys', async () => {
  backend.stalenessMs = 123
  const read = '/v1/kv/a?consistency=eventual'
  expect(await send(read)).toMatchObject({ status: 404, staleness: '123' })
  await send('/v1/kv/a', { method: 'PUT', body: 'v' })
  expect(await send(read)).toMatchObject({ status: 200, staleness: '123', text: 'v' })
  const known = { headers: { 'if-none-match': '"1"' } }
  expect(await send(read, known)).toMatchObject({ status: 304, staleness: '123' })
  for (const other of ['strong', 'session']) {
    expect((await send(`/v1/kv/a?consistency=${other}`)).staleness).toBe(null)
  }
})

test('a malformed or foreign token returns 400 on reads and writes', async () => {
  const bad = ['nonsense', '1.0123456789abcdef.2-1_1-1', '1.fedcba9876543210.1-1']
  for (const token of bad) {
    const headers = { 'keymesh-session': token }
    for (const init of [{ headers }, { method: 'PUT', body: 'v', headers }]) {
      const { status, text, session } = await send('/v1/kv/a', init)
      expect([status, session]).toEqual([400, null])
      expect(JSON.parse(text)).toMatchObject({ error: { code: 'invalid_argument' } })
    }
  }
  expect(backend.operations).toEqual([])
  expect((await send('/v1/kv/a?consistency=stale')).status).toBe(400)
  // Endpoints that read no key ignore the token.
  const { status } = await fetch(new URL('/openapi.json', server.url), withToken('1-a'))
  expect(status).toBe(200)
})

test('a long version 1 token is accepted', async () => {
  backend.clusterView = viewOf(backend, 4_096, 2)
  const long = tokenWith(
    many
      .slice(0, 1_000)
      .map(({ group, applied }) => `${group.toString(36)}-${applied.toString(36)}`)
      .join('_')
  )
  expect(long.length).toBeGreaterThan(TOKEN_LENGTH_MAX)
  const headers = { 'keymesh-session': long }
  const responses = [
    await send('/v1/kv/a', { headers }),
    await send('/v1/kv/a?consistency=session', { headers }),
    await send('/v1/kv?consistency=session', { headers }),
    await send('/v1/kv/a?ttl=5', { headers }),
    await send('/v1/txn', { method: 'POST', body: '{"ops":[{"get":"a"}]}', headers })
  ]
  expect(responses.map(({ status }) => status)).toEqual([404, 404, 200, 400, 200])
  const disordered = { 'keymesh-session': `${long}_1-1` }
  expect((await send('/v1/kv/a', { headers: disordered })).status).toBe(400)
})
