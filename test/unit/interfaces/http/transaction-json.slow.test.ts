import { Buffer } from 'node:buffer'
import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import type { TransactionRequest } from '../../../../src/client/operations/transactions/transaction-steps.ts'
import { BadRequest } from '../../../../src/interfaces/http/bad-request.ts'
import { jsonBytes } from '../../../../src/interfaces/http/json-bytes.ts'
import { readTransaction } from '../../../../src/interfaces/http/transaction-json.ts'
import { isSameJsonOrText as isSameValue } from '../../../../src/interfaces/http/value-conditions.ts'

const read = (json: unknown, encoding?: 'base64url'): TransactionRequest =>
  readTransaction(utf8(typeof json === 'string' ? json : JSON.stringify(json)), encoding)

function errorOf(json: unknown, encoding?: 'base64url'): string {
  try {
    read(json, encoding)
  } catch (error) {
    if (error instanceof BadRequest) return `${error.code}: ${error.message}`
    throw error
  }
  return 'accepted'
}

describe('valid transactions', () => {
  test('if, ops and else are parsed in order', () => {
    const json = {
      if: [
        { key: 'a', revision: 5 },
        { key: 'b', exists: false },
        { key: 'c', value: { base64: '/wA=' } },
        { revision: 0, key: 'a' }
      ],
      ops: [
        { put: 'a', value: '', ttl: 1500, keepTtl: false },
        { put: 'a', value: '', keepTtl: true },
        { put: 'ü', value: 'grün' },
        { delete: 'b' },
        { get: { base64: '/w==' } },
        { increment: 'n' },
        { increment: 'n', by: -3, ttl: 5, min: -9, max: 0 }
      ],
      else: [{ get: 'a' }]
    }
    expect(read(json)).toEqual({
      if: [
        { type: 'revision', key: utf8('a'), revision: 5 },
        { type: 'exists', key: utf8('b'), exists: false },
        { type: 'value', key: utf8('c'), value: Buffer.from([0xff, 0]), isSameValue },
        { type: 'revision', key: utf8('a'), revision: 0 }
      ],
      steps: [
        { type: 'put', key: utf8('a'), value: utf8(''), ttlMs: 1500 },
        { type: 'put', key: utf8('a'), value: utf8(''), keepTtl: true },
        { type: 'put', key: utf8('ü'), value: utf8('grün') },
        { type: 'delete', key: utf8('b') },
        { type: 'get', key: Buffer.from([0xff]) },
        { type: 'increment', key: utf8('n'), by: 1 },
        { type: 'increment', key: utf8('n'), by: -3, ttlMs: 5, min: -9, max: 0 }
      ],
      otherwise: [{ type: 'get', key: utf8('a') }]
    })
  })

  test('either if or ops may be empty, but not both', () => {
    expect(read({ if: [{ key: 'a', exists: true }] })).toMatchObject({ steps: [], otherwise: [] })
    expect(read({ ops: [{ delete: 'a' }], if: [], else: [{ get: 'a' }] }).if).toEqual([])
    for (const json of ['', {}, { if: [], ops: [] }, { else: [{ get: 'a' }] }]) {
      expect(errorOf(json)).toBe(
        'invalid_argument: the transaction is empty; add an operation or a condition'
      )
    }
  })

  test('base64url applies to string keys but not to values', () => {
    const json = {
      if: [{ key: '_w', value: '_w' }],
      ops: [{ put: '_w', value: '_w' }, { get: { base64: '/w==' } }]
    }
    const key = Uint8Array.of(0xff)
    expect(read(json, 'base64url')).toEqual({
      if: [{ type: 'value', key, value: utf8('_w'), isSameValue }],
      steps: [
        { type: 'put', key, value: utf8('_w') },
        { type: 'get', key: Buffer.from(key) }
      ],
      otherwise: []
    })
    expect(errorOf({ ops: [{ get: 'ü' }] }, 'base64url')).toBe(
      "invalid_argument: ops.0.get 'ü' is not base64url in canonical form, without padding"
    )
  })

  test('arbitrary bytes survive a round trip', async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ minLength: 1, maxLength: 64 }), (bytes) => {
        const json = jsonBytes(bytes)
        const { steps } = read({ ops: [{ put: json, value: json }] })
        expect(steps).toEqual([{ type: 'put', key: expect.anything(), value: expect.anything() }])
        const [step] = steps
        expect(step?.type === 'put' && Buffer.from(step.value).equals(bytes)).toBe(true)
        expect(Buffer.from(step?.key ?? []).equals(bytes)).toBe(true)
      })
    )
  })
})

const CONDITION =
  'must be exactly one condition ("key" with one of "revision", "exists" and "value", or ' +
  '"lock" with "token")'
const OPERATION = 'must be exactly one operation (put, delete, get or increment)'
const KEY = 'must be a key (a string or {"base64":"…"})'
const VALUE = 'must be a value (a string or {"base64":"…"})'

test.each([
  ['[]', 'the body is not a JSON object'],
  ['{"ops":{}}', 'ops must be a list of operations'],
  ['{"ops":[{"get":"a"}],"then":[]}', 'unknown field "then" in the body'],
  ['{"ops":["get"]}', `ops.0 ${OPERATION}, not "get"`],
  ['{"ops":[{}]}', `ops.0 ${OPERATION}`],
  ['{"ops":[{"get":"a"},{"put":"a","value":"b","delete":"a"}]}', `ops.1 ${OPERATION}`],
  ['{"ops":[{"put":"a","get":"a"}]}', `ops.0 ${OPERATION}`],
  ['{"ops":[{"put":"a"}]}', 'ops.0 lacks the field "value", which "put" requires'],
  ['{"ops":[{"put":"a","value":"","ttl":5,"keepTtl":true}]}', /keepTtl and ttl cannot be combined/],
  ['{"ops":[{"increment":"a","keepTtl":true}]}', /lacks the field "put", which "keepTtl"/],
  [
    '{"ops":[{"get":"a","ttl":5}]}',
    'ops.0 has the field "ttl", which only put and increment accept'
  ],
  ['{"ops":[{"get":"a","max":5}]}', 'ops.0 lacks the field "increment", which "max" requires'],
  ['{"ops":[{"increment":"a","min":2,"max":1}]}', 'min is 2 and max is 1; min must not exceed max'],
  ['{"ops":[{"get":"a","by":5}]}', 'ops.0 lacks the field "increment", which "by" requires'],
  ['{"ops":[{"put":"a","value":"b","tll":5}]}', 'unknown field "tll" in ops.0'],
  [
    '{"ops":[{"put":"a","value":"b","ttl":0}]}',
    /^ops.0.ttl must be a number of milliseconds from 1 to/
  ],
  ['{"ops":[{"increment":"a","by":0.5}]}', 'ops.0.by must be a safe integer, not 0.5'],
  ['{"ops":[{"put":"a","value":1}]}', `ops.0.value ${VALUE}, not 1`],
  ['{"ops":[{"put":"a","value":null}]}', `ops.0.value ${VALUE}, not null`],
  ['{"ops":[{"put":"a","value":{"base65":""}}]}', `ops.0.value ${VALUE}`],
  ['{"ops":[{"put":["a"],"value":""}]}', `ops.0.put ${KEY}`],
  ['{"ops":[{"get":""}]}', 'ops.0.get: the key is empty; it must have at least 1 byte'],
  ['{"ops":[{"get":{"base64":""}}]}', 'ops.0.get: the key is empty; it must have at least 1 byte'],
  ['{"ops":[{"get":{"base64":"_w=="}}]}', /^ops.0.get.base64 must be base64 with padding/],
  ['{"ops":[{"get":{"base64":"/w"}}]}', /^ops.0.get.base64 must be base64 with padding/],
  ['{"ops":[{"get":{"base64":"/x=="}}]}', /^ops.0.get.base64 must be base64 with padding/],
  ['{"ops":[{"get":{"base64":" /w=="}}]}', /^ops.0.get.base64 must be base64 with padding/],
  ['{"ops":[{"get":"\\ud800"}]}', /^ops.0.get has an unpaired surrogate/],
  ['{"ops":[{"put":"a","value":"\\udfff"}]}', /^ops.0.value has an unpaired surrogate/],
  ['{"if":[{"key":"a"}]}', `if.0 ${CONDITION}`],
  ['{"if":[{"key":"a","revision":1,"exists":true}]}', `if.0 ${CONDITION}`],
  ['{"if":[{"key":"a","token":1}]}', `if.0 ${CONDITION}`],
  ['{"if":[{"key":"a","revision":-1}]}', 'if.0.revision must be a revision, not -1'],
  ['{"if":[{"key":"a","revision":"1"}]}', 'if.0.revision must be a revision, not "1"'],
  [
    '{"if":[{"key":"a","revision":9007199254740992}]}',
    'if.0.revision must be a revision, not 9007199254740992'
  ],
  ['{"if":[{"key":"a","exists":1}]}', 'if.0.exists must be true or false, not 1'],
  ['{"if":[{"lock":"a"}]}', `if.0 ${CONDITION}`],
  ['{"if":[{"lock":"a","token":0}]}', 'if.0.token must be a lock token, not 0'],
  ['{"if":[{"lock":"","token":3}]}', 'if.0.lock: the key is empty; it must have at least 1 byte'],
  ['{"ops":[{"get":"a"}],"ops":[]}', 'the body has "ops" a second time at line 1, column 22'],
  [
    '{"ops":[{"get":"a","g\\u0065t":"b"}]}',
    'the body has "get" a second time at line 1, column 20'
  ],
  ['{"ops":[{"__proto__":{"put":"a"},"get":"b"}]}', 'unknown field "__proto__" in ops.0'],
  ['{"__proto__":{"ops":[]}}', 'unknown field "__proto__" in the body'],
  ['{"ops":[{"put":"a","value":{"__proto__":{"base64":""}}}]}', `ops.0.value ${VALUE}`],
  ['{"constructor":1}', 'unknown field "constructor" in the body'],
  ['{"ops":[{"get":"a"}]', 'the body is not JSON: close brace expected at line 1, column 21']
])('the error for %s names its location', (json, expected) => {
  const [code, ...message] = errorOf(json).split(': ')
  expect(code).toBe('invalid_argument')
  expect(message.join(': ')).toEqual(
    typeof expected === 'string' ? expected : expect.stringMatching(expected)
  )
})

describe('size limits', () => {
  const MIB = 1024 * 1024
  const gets = (count: number) => Array.from({ length: count }, (_, i) => ({ get: `k${i}` }))
  const puts = (sizes: readonly number[]) =>
    sizes.map((size) => ({ put: 'k', value: 'x'.repeat(size) }))

  test('each list may have 1,024 items', () => {
    const conditions = gets(1_024).map(({ get: key }) => ({ key, exists: true }))
    const most = { if: conditions, ops: gets(1_024), else: gets(1_024) }
    expect(errorOf(most)).toBe('accepted')
    const over = /^too_large: (if|ops|else) has more than 1024 items; split the request$/
    expect(errorOf({ ops: gets(1_025) })).toMatch(over)
    expect(errorOf({ ...most, else: gets(1_025) })).toMatch(over)
    expect(errorOf({ ...most, if: [...conditions, { key: 'k', exists: true }] })).toMatch(over)
  })

  test('a key may have 4,096 bytes and a value 1 MiB', () => {
    expect(errorOf({ ops: [{ get: 'k'.repeat(4_096) }] })).toBe('accepted')
    expect(errorOf({ ops: [{ get: 'k'.repeat(4_097) }] })).toMatch(
      /^too_large: ops.0.get: the key has 4097/
    )
    expect(errorOf({ ops: puts([MIB]) })).toBe('accepted')
    expect(errorOf({ ops: puts([MIB + 1]) })).toMatch(
      /^too_large: ops.0.value: the value has 1048577/
    )
  })

  test('a body with too many delimiters is rejected before it is parsed', () => {
    for (const text of ['['.repeat(MIB), '{"a":'.repeat(MIB), `[${'{},'.repeat(MIB)}0]`]) {
      expect(errorOf(text)).toMatch(/^too_large: the body has too many fields and items/)
    }
    expect(errorOf('['.repeat(60_000))).toMatch(
      /^invalid_argument: the body nests more than 500 levels at/
    )
    const deep = `${'['.repeat(30_000)}${']'.repeat(30_000)}`
    expect(errorOf(`{"ops":${deep}}`)).toMatch(/^invalid_argument: ops.0/)
  })
})
