import * as fc from 'fast-check'
import { decodeJwt } from 'jose'
import { expect, test } from 'vitest'
import { POLICY } from '../../../../src/base/protocol/access/policy.ts'
import {
  encodeRowGrants,
  grantedTags,
  metadataOf,
  prefixesOf
} from '../../../../src/base/protocol/access/row-grants.ts'
import { chooseTags } from '../../../../src/base/protocol/access/table-shards.ts'
import { concatBytes, utf8 } from '../../../../src/base/protocol/bytes.ts'
import { spanOfPrefix } from '../../../../src/base/protocol/reads/scan.ts'
import { toBase64Url } from '../../../../src/client/auth/base64url.ts'
import { sha256 } from '../../../../src/client/auth/cryptography.ts'
import { formatToken } from '../../../../src/client/auth/token.ts'
import { encodeTuple } from '../../../../src/client/codecs/tuple.ts'
import { Accounts } from '../../../../src/core/auth/accounts.ts'
import {
  describeNeed,
  type Need,
  needIn,
  Permissions
} from '../../../../src/core/auth/permissions.ts'
import { Visitors } from '../../../../src/core/auth/visitors.ts'
import type { Descriptor } from '../../../../src/layers/tables/catalogue.ts'
import { grantedTable } from '../../../../src/layers/tables/grant.ts'
import { type IndexKeys, Layout } from '../../../../src/layers/tables/layout.ts'
import { type IssueOptions, issueToken } from '../../../../src/layers/tokens/issue.ts'
import { issuerKeysOf } from '../../../../src/layers/tokens/issuer-keys.ts'
import { checkReads, compactClaims } from '../../../../src/layers/tokens/read-claims.ts'
import { scaled } from '../../../scale.ts'
import { roleOf, tokenOf, USERS, userOf } from '../../../support/server/users.ts'

const issue = (read: NonNullable<IssueOptions['read']>) =>
  issueToken(formatToken(tokenOf('shop')), { subject: 'eve'.repeat(12), read })
const listedOf = (read: unknown) => compactClaims({ ...checkReads(read), grants: [] })
const compactOf = (read: unknown) => compactClaims(checkReads(read))
const BASE = await issue([''])
const { publicKey: issuerKey } = await issuerKeysOf(tokenOf('shop').secret)

/** Resolves with the permissions that a node gives for these claims, or with its refusal. */
function logIn(claims: object, read: Uint8Array[] = [utf8('')]): Promise<Permissions> {
  const user = { ...userOf('shop'), token: { ...userOf('shop').token, issuerKey } }
  const policy = { ...USERS, users: [user], roles: [roleOf('shop', { read, write: [utf8('')] })] }
  const accounts = new Accounts({ policy: POLICY.encode(policy), nodes: [] })
  const payload = toBase64Url(
    utf8(JSON.stringify({ ...decodeJwt<object>(BASE), read: [], ...claims }))
  )
  const visitors = new Visitors({
    accounts: () => accounts,
    time: Date.now,
    verifyToken: async () => true
  })
  return new Promise((done) =>
    visitors.login(`${BASE.split('.')[0]}.${payload}.x`, { address: '', via: 'http' }, (result) =>
      done(('code' in result ? result : result.resolve()) as Permissions)
    )
  )
}

const TABLE = {
  store: 'tables/',
  name: 'notes',
  shards: 8,
  firstTag: 0,
  shardBy: ['a'],
  indexes: ['b', 'c', 'd'].map((column) => ({ on: ['a', column], unique: column === 'd' }))
}
type Table = typeof TABLE

const descriptorOf = ({ name, shards, firstTag, shardBy, indexes }: Table): Descriptor => ({
  version: 1,
  key: ['a', 'b', 'c'],
  shardBy,
  tags: chooseTags(name, shards, firstTag),
  columns: [],
  indexes: indexes.map((one, i) => ({ ...one, name: '', id: firstTag + i + 1, state: 'ready' })),
  nextIndexId: 0
})
const tupleOf = (...values: unknown[]) => encodeTuple(values) as Uint8Array

function grantOf(shape: Table, values: readonly unknown[], descriptor = descriptorOf(shape)) {
  const table = grantedTable(utf8(shape.store), shape.name, descriptor, values.length)
  const rows = { table, values: values.map((value) => tupleOf(value)) }
  const { key, prefix } = metadataOf(table)
  const prefixes = prefixesOf(rows, grantedTags(rows, descriptor.tags))
  return { rows, prefixes, read: [{ key, rows }, prefix, ...prefixes] }
}

const anyValue = fc.constantFrom<unknown>(
  '',
  'a',
  'ab',
  'a\0',
  '}',
  1n,
  2n,
  3n,
  false,
  true,
  -1,
  new Date(5),
  Uint8Array.of(255)
)
const someOf = (columns: string) => fc.shuffledSubarray([...columns], { minLength: 1 })
const anyTable = fc.record({
  store: fc.constantFrom('tables/', 'tables/', '', '{x}r/'),
  name: fc.constantFrom('t', 't.1', 'ü'),
  shards: fc.constantFrom(1, 2, 4),
  firstTag: fc.constantFrom(0, 1, 200),
  shardBy: someOf('abc'),
  indexes: fc.array(
    fc.record({ on: fc.oneof(someOf('abc'), someOf('abcd')), unique: fc.boolean() }),
    { maxLength: 3 }
  )
})
const few = <T>(item: fc.Arbitrary<T>, maxLength = 3) => fc.array(item, { minLength: 1, maxLength })

test('compact grants allow exactly what their prefixes allow, within their issuer', async () =>
  await fc.assert(
    fc.property(
      few(anyTable),
      few(few(anyValue), 4),
      fc.iterator(fc.noBias(fc.nat()), { minLength: Infinity }),
      async (tables, tuples, numbers) => {
        const below = (limit: number): number => (numbers.next().value as number) % limit
        const all = tables.flatMap((table) => tuples.map((values) => grantOf(table, values)))
        const read = all.flatMap((one) => (below(3) ? one.read : [])).filter(() => below(40))
        const near = all.flatMap(({ rows }) => [
          ...Object.values(metadataOf(rows.table)),
          ...prefixesOf(
            rows,
            [0, 1, 2, 3, 200, 201].map((n) => `${rows.table.name}.${n}`)
          )
        ])
        const pick = () => near[below(near.length)] as Uint8Array
        const longer = (key: Uint8Array) => concatBytes([key, tupleOf('a')])
        const own = below(2) ? undefined : [pick().slice(0, below(20)), pick(), longer(pick())]
        const listed = await logIn(listedOf(read), own)
        fc.pre(listed instanceof Permissions)
        const compact = await logIn(compactOf(read), own)
        const onOldNode = await logIn({ ...compactOf(read), readRows64: null }, own)
        const needs = [...near, ...all.flatMap(({ prefixes }) => prefixes)]
          .flatMap((key) => [key, longer(key), key.slice(0, -1), key.with(below(key.length), 49)])
          .flatMap((key): Need[] => [
            ...(['read', 'write', 'lock'] as const).map((permission) => ({
              permission,
              key
            })),
            ...[spanOfPrefix(key).end, spanOfPrefix(pick()).end, undefined]
              .filter((end) => end === undefined || Buffer.compare(key, end) < 0)
              .map((end): Need => ({ permission: 'read', span: { start: key, end } }))
          ])
        expect(needs.find((need) => compact.allows(need) !== listed.allows(need))).toBeUndefined()
        expect(needs.find((need) => onOldNode.allows(need) && !listed.allows(need))).toBeUndefined()
      }
    ),
    { numRuns: scaled(100, 2_000) }
  ))

test('a grant covers the keys that a table stores for its rows, and no other keys', async () =>
  await fc.assert(
    fc.property(anyTable, few(anyValue), async (table, values) => {
      const permissions = await logIn(compactOf(grantOf(table, values).read))
      const allows = (key: Uint8Array) =>
        permissions.allows({ permission: 'read', key: concatBytes([utf8(table.store), key]) })
      const descriptor = descriptorOf(table)
      const layout = new Layout(table.name, descriptor)
      const granted = descriptor.key.slice(0, values.length)
      for (const changed of 'abcd') {
        const [a, b = a, c = a] = values
        const row = { a, b, c, d: a, [changed]: 'other' }
        const [address, isOwn] = [layout.addressOf(row), !granted.includes(changed)]
        expect([address.key, utf8(layout.versionKey(0))].map(allows)).toEqual([isOwn, true])
        for (const index of descriptor.indexes) {
          const { entry, claim = entry } = layout.indexKeys(index, address, row) as IndexKeys
          const isGranted = isOwn && `${index.on.slice(0, values.length).sort()}` === `${granted}`
          expect([entry, claim].map(allows)).toEqual([isGranted, isGranted])
        }
      }
    }),
    { numRuns: scaled(200, 2_000) }
  ))

test('a range may span adjacent values, but no gap', async () => {
  const grants = [1n, 2n, 4n].map((value) => grantOf({ ...TABLE, shards: 1 }, [value]))
  const permissions = await logIn(compactOf(grants.flatMap(({ read }) => read)))
  const spans = grants.map(({ prefixes }) => spanOfPrefix(prefixes[0] as Uint8Array))
  const start = spans[0]?.start as Uint8Array
  expect(
    spans.map(({ end }) => permissions.allows({ permission: 'read', span: { start, end } }))
  ).toEqual([true, true, false])
})

const digest = (n: number) => Buffer.from(sha256(`${n}`))
const uuid = (n: number) =>
  digest(n)
    .toString('hex', 0, 16)
    .replace(/(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-')

test.each<[string, (n: number) => unknown[], Partial<Table>]>([
  ['UUIDs', (n) => [uuid(n)], {}],
  ['UUIDs in 256 shards', (n) => [uuid(n)], { shards: 256, firstTag: 5_000 }],
  ['UUIDs that select no shard', (n) => [uuid(n)], { shardBy: ['a', 'b', 'c'] }],
  [
    'pairs of UUIDs',
    (n) => [uuid(-1), uuid(n)],
    { indexes: Array(3).fill({ on: ['b', 'a', 'd'] }) }
  ],
  ['ids of 31 characters', (n) => [`org_${digest(n).toString('base64url', 0, 20)}`], {}],
  ['numbers', (n) => [digest(n).readUInt32BE()], {}],
  ['bytes', (n) => [digest(n).subarray(16)], {}]
])('50 teams in 20 tables with three indexes fit: %s', async (_, valuesOf, shape) => {
  const tables = Array.from({ length: 20 }, (_, i) => {
    const table = { ...TABLE, ...shape, name: `attachment${i}` }
    const descriptor = descriptorOf(table)
    return Array.from({ length: 51 }, (_, n) => grantOf(table, valuesOf(n), descriptor))
  })
  const read = tables.flatMap((teams) => teams.slice(1)).flatMap((one) => one.read)
  const token = await issue([{ key: 'tables/.layer' }, ...read])
  const permissions = await logIn(decodeJwt(token))
  const wrong = tables.flatMap((teams) =>
    teams.filter(({ prefixes }, n) =>
      prefixes.some((key) => permissions.allows({ permission: 'read', key }) !== n > 0)
    )
  )
  expect(wrong).toEqual([])
  // The node has not expanded the grants.
  expect(permissions.roles[0]?.read).toHaveLength(20)
})

test('grants are compact, and may be cloned', async () => {
  const teams = (length: number) =>
    Array.from({ length }, (_, n) => grantOf(TABLE, [uuid(n)]).read).flat()
  expect(decodeJwt(await issue(structuredClone(teams(8))))).toHaveProperty('readRows64')
  await expect(issue(teams(500))).rejects.toMatchObject({ code: 'invalid_argument' })
})

test('a damaged claim is refused, or is checked without an exception', async () => {
  const { rows, prefixes } = grantOf(TABLE, ['a'])
  const bytes = encodeRowGrants([rows])
  const outOfRange = [{ name: '{x}' }, { shards: 512 }, { firstTag: 2 ** 53 - 1 }, { shardBy: [1] }]
  const malformed = [
    ...outOfRange.map((one) => encodeRowGrants([{ ...rows, table: { ...rows.table, ...one } }])),
    ...Array.from(bytes, (_, length) => bytes.subarray(0, length))
  ]
  for (const readRows64 of [7, [], '=', ...malformed.map(toBase64Url)])
    expect(await logIn({ readRows64 })).toHaveProperty(
      'message',
      expect.stringContaining('readRows64')
    )
  for (const damaged of [0, 2, 127, 255].flatMap((byte) =>
    Array.from(bytes, (_, i) => bytes.with(i, byte))
  )) {
    const result = await logIn({ readRows64: toBase64Url(damaged) })
    if (result instanceof Permissions)
      for (const key of prefixes) result.allows({ permission: 'read', key })
  }
})

const keyOf = (head: string, ...values: unknown[]) => concatBytes([utf8(head), tupleOf(...values)])
const ROWS = 'app/r/ü/{ü.3}'
const OWN = 'the rows of the table ü under "app/" whose'

test.each([
  [spanOfPrefix(keyOf(ROWS, 'red', -1)), `${OWN} key begins with "red", -1`],
  [spanOfPrefix(keyOf('app/i/ü/2/{ü.3}', 7n, true)), `${OWN} index key begins with 7, true`],
  [
    spanOfPrefix(keyOf('app/i/ü/2/u{}', new Date(0))),
    `${OWN} index key begins with 1970-01-01T00:00:00.000Z`
  ],
  [{ start: keyOf(ROWS, 7, 1), end: keyOf(ROWS, 7, 9) }, `${OWN} key begins with 7`],
  [{ start: keyOf(ROWS, 1), end: keyOf(ROWS, 9) }, 'a range of rows of the table ü under "app/"'],
  [{ start: keyOf(ROWS), end: keyOf(ROWS, 9) }, 'a range of rows of the table ü under "app/"'],
  [spanOfPrefix(keyOf(ROWS)), 'all rows of the table ü under "app/"']
])('a refusal names the table and the values: %#', (span, text) => {
  expect(describeNeed({ permission: 'read', span })).toBe(`the read permission on ${text}`)
})

test('any key of a table can be described, and a Redis key is never taken for one', async () => {
  await fc.assert(
    fc.property(fc.nat(8), fc.uint8Array({ maxLength: 12 }), (type, rest) => {
      const key = Buffer.concat([utf8(ROWS), Uint8Array.of(type), rest])
      expect(describeNeed({ permission: 'read', key })).toContain('the table ü')
    }),
    { numRuns: 2_000 }
  )
  const need = { permission: 'read', key: keyOf(`{redis:0}${ROWS}`, 'a') } as const
  expect(needIn(`user ada lacks ${describeNeed(need)}`)).toEqual(need)
})
