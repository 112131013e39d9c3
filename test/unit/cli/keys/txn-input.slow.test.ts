import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import { parseTransaction } from '../../../../src/cli/keys/txn.ts'
import { parseLines } from '../../../../src/cli/keys/txn-input.ts'
import type { TransactionRequest } from '../../../../src/client/operations/transactions/transaction-steps.ts'

const read = (text: string, isBase64url = false): TransactionRequest =>
  parseLines(text, isBase64url)
const isSameValue = expect.any(Function)

describe('the text format', () => {
  test('parses conditions, operations and the else branch', () => {
    const text = `
# A comment, and an empty line.

if a revision 5
if b exists   # behind a line, too
  if b absent
if c = "two words"
put k 'it # is "so"' ttl 1500ms
put k keep-ttl keep-ttl
put k "it's \\"so\\"\\n"
put {"x":1} #nothing`
    expect(() => read(text)).toThrow(
      /^line 11: a word contains a quote; put quotes around the whole word$/
    )
    expect(
      read(`${text.split('\n').slice(0, -1).join('\r\n')}
delete k
get a#b
increment n
increment n -3
increment n max 0 ttl 5s min -9
else
get k`)
    ).toEqual({
      if: [
        { type: 'revision', key: utf8('a'), revision: 5 },
        { type: 'exists', key: utf8('b'), exists: true },
        { type: 'exists', key: utf8('b'), exists: false },
        { type: 'value', key: utf8('c'), value: utf8('two words'), isSameValue }
      ],
      steps: [
        { type: 'put', key: utf8('k'), value: utf8('it # is "so"'), ttlMs: 1_500 },
        { type: 'put', key: utf8('k'), value: utf8('keep-ttl'), keepTtl: true },
        { type: 'put', key: utf8('k'), value: utf8('it\'s "so"\n') },
        { type: 'delete', key: utf8('k') },
        { type: 'get', key: utf8('a#b') },
        { type: 'increment', key: utf8('n'), by: 1 },
        { type: 'increment', key: utf8('n'), by: -3 },
        { type: 'increment', key: utf8('n'), by: 1, ttlMs: 5_000, min: -9, max: 0 }
      ],
      otherwise: [{ type: 'get', key: utf8('k') }]
    })
  })

  test('accepts LF, CRLF and CR line endings, but not CR mixed with LF', () => {
    const [first, second] = ['put from 0 # debit', 'put to 100']
    const expected = read(`${first}\n${second}`)
    expect(expected.steps).toHaveLength(2)
    for (const end of ['\r\n', '\r']) {
      expect(read(`${first}${end}${second}${end}`)).toEqual(expected)
    }
    expect(() => read(`${first}\r${second}\n`)).toThrow('line 1: the line break U+000D')
    expect(() => read(`put from 0\r${second}\n`)).toThrow('line 1')
    expect(() => read('put a \u201cx\u201d')).toThrow('typographic quote')
  })

  test('keywords can be used as keys and values', () => {
    expect(read('put put ttl ttl 5s\nget else\nif if = =')).toEqual({
      if: [{ type: 'value', key: utf8('if'), value: utf8('='), isSameValue }],
      steps: [
        { type: 'put', key: utf8('put'), value: utf8('ttl'), ttlMs: 5_000 },
        { type: 'get', key: utf8('else') }
      ],
      otherwise: []
    })
    expect(read("put a ''").steps).toEqual([{ type: 'put', key: utf8('a'), value: utf8('') }])
  })

  test('any text can be quoted as a key or value', async () => {
    const text = fc.string({ unit: 'binary', minLength: 1, maxLength: 20 })
    await fc.assert(
      fc.property(text, text, (key, value) => {
        const line = `put ${JSON.stringify(key)} ${JSON.stringify(value)}`
        // Unicode line separators inside quotes do not end the line.
        expect(read(line).steps).toEqual([{ type: 'put', key: utf8(key), value: utf8(value) }])
      })
    )
  })

  test('keys in base64url', () => {
    expect(read('put _w _w', true).steps).toEqual([
      { type: 'put', key: Uint8Array.of(0xff), value: utf8('_w') }
    ])
    expect(() => read('\nget a', true)).toThrow('line 2: "a" is not base64url without padding')
  })
})

test.each([
  ['put a 1\rput b 2\n', 'line 1: the line break U+000D'],
  ['get a # note\x85put b 2\x85', 'line 1: the line break U+0085'],
  ['get a # note\u2028put b 2', 'line 1: the line break U+2028'],
  ['gte a', /^line 1: unknown operation "gte"; expected if, put/],
  ['get', 'line 1: KEY is missing'],
  ['get ""', 'line 1: the key is empty; it must have at least 1 byte'],
  [`get ${'k'.repeat(4_097)}`, /^line 1: the key has 4097 bytes; the maximum is 4096/],
  ['put a', 'line 1: VALUE is missing'],
  ['put a b c', 'line 1: unexpected word "c"; quote keys and values that contain spaces'],
  ['put a b ttl', 'line 1: TIME after ttl is missing'],
  ['put a b keep-ttl ttl 1s', /^line 1: unexpected word "ttl"/],
  ['put a b ttl 10', /^line 1: ttl must be a duration from 1ms to/],
  ['put a b ttl 0s', /^line 1: ttl must be a duration from 1ms to/],
  ['put a b ttl 9999999999d', /^line 1: ttl must be a duration from 1ms to/],
  ['increment n min 2 max 1', 'line 1: min is 2 and max is 1; min must not exceed max'],
  ['increment n max 2 max 1', /^line 1: unexpected word "max"/],
  ['increment n 1 max', 'line 1: the value of max is missing'],
  ['increment n 1.5', 'line 1: the increment must be a safe integer, not 1.5'],
  ['increment n 9007199254740992', /^line 1: the increment must be a safe integer/],
  ['if a', /^line 1: expected "revision R"/],
  ['if a is b', /^line 1: expected/],
  ['if a revision', 'line 1: R is missing'],
  ['if a revision -1', 'line 1: the revision must be an integer of 0 or more, not -1'],
  ['if a exists b', /^line 1: unexpected word "b"/],
  ['else\nelse', 'line 2: "else" may appear only once'],
  ['else get a', /^line 1: unexpected word "get"/],
  ['else\nif a exists', 'line 2: conditions must come before "else"'],
  ['put a "b', /^line 1: the closing quote is missing/],
  ["put a 'b", /^line 1: the closing quote is missing/],
  ["put it's b", /^line 1: the closing quote is missing/],
  ['put "a"b c', /^line 1: a word contains a quote/],
  ['put a "\\x"', /^line 1: "\\x" is not a valid JSON string/],
  ['put a "\\ud800"', 'line 1: the text is not valid Unicode (unpaired surrogate)']
])('a syntax error is reported with its line: %j', (text, message) => {
  expect(() => read(text)).toThrow(message)
})

describe('the first character selects the text format or JSON', () => {
  const ofLines = (text: string | Uint8Array) =>
    parseTransaction(typeof text === 'string' ? utf8(text) : text, false)

  test('both formats produce the same request', () => {
    const json = ' {"if":[{"key":"a","exists":true}],"ops":[{"get":"a"}],"else":[]}\n'
    expect(ofLines(json)).toEqual(ofLines('\ufeffif a exists\nget a\nelse\n'))
    expect(parseTransaction(utf8('{"ops":[{"get":"_w"}]}'), true).steps).toEqual([
      { type: 'get', key: Uint8Array.of(0xff) }
    ])
  })

  test('invalid or empty input is rejected', () => {
    expect(() => ofLines('[]')).toThrow('line 1: unknown operation "[]"')
    expect(() => ofLines('{"ops":[{}]}')).toThrow('ops.0 must be exactly one operation')
    expect(() => ofLines(Uint8Array.of(0xff))).toThrow('the transaction is not UTF-8')
    expect(() => ofLines('# nothing')).toThrow('the transaction is empty')
  })
})
