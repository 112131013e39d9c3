import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import * as fc from 'fast-check'
import { afterAll, expect, test } from 'vitest'
import type { Invocation } from '../../../src/cli/result.ts'
import { CSV } from '../../../src/cli/transfer/csv.ts'
import { importFile } from '../../../src/cli/transfer/import.ts'
import { JSON_LINES } from '../../../src/cli/transfer/json.ts'
import { MisreadText } from '../../../src/cli/transfer/misread-text.ts'
import { fieldsOf, InvalidRecord, recordOf } from '../../../src/cli/transfer/record.ts'
import { redisWritesOf } from '../../../src/cli/transfer/redis-values.ts'
import { type ReadOptions, Source } from '../../../src/cli/transfer/source.ts'

const directory = mkdtempSync(join(tmpdir(), 'keymesh-transfer-'))
afterAll(() => rmSync(directory, { recursive: true }))

/** Returns `key=value` for each valid line, and `line: reason` for each invalid one. */
async function read(content: string | Buffer, options: ReadOptions = {}, encoding?: 'hex') {
  const file = join(directory, 'input')
  writeFileSync(file, content)
  await using source = await Source.open(file, new AbortController().signal)
  const results: string[] = []
  for await (const line of await source.lines(options)) {
    try {
      const record = recordOf(line.parse(), options.keyField, 0)
      redisWritesOf(record)
      const { key, value } = record
      results.push([key, value].map((bytes) => Buffer.from(bytes).toString(encoding)).join('='))
    } catch (error) {
      if (!(error instanceof InvalidRecord)) throw error
      results.push(`${line.number}: ${error.message}`)
    }
  }
  return results
}

const anyBytes = fc
  .oneof(
    fc.json(),
    fc.string({ unit: fc.constantFrom(...'"\',;=-@1e. \t\r\n\ufeffàé'), minLength: 1 }),
    fc.uint8Array({ minLength: 1 })
  )
  .map((value) => Buffer.from(value))

test.each(['jsonl', 'csv'] as const)('%s returns exactly the exported bytes', async (name) => {
  const pairs = await fc.sample(fc.tuple(anyBytes, anyBytes), { seed: 1, numRuns: 1_000 })
  const { header, write } = name === 'csv' ? CSV : JSON_LINES
  const lines = pairs.map(([key, value]) => write(fieldsOf({ key, value, revision: 1 })))
  const expected = pairs.map((pair) => pair.map((bytes) => bytes.toString('hex')).join('='))
  expect(await read(header + lines.join(''), undefined, 'hex')).toEqual(expected)
})

test('a spreadsheet does not take an exported value for a formula', () => {
  expect(CSV.write({ key: '-5', value: '=1+1' })).toMatch(/^-5,'=1\+1,/)
})

test.each([
  ['a byte order mark and CRLF', '\ufeffkey,value\r\na,à\r\n'],
  ['semicolons and empty rows', '\n Key; Value;\n;;\na;à;'],
  ['a title and a comment', 'Settings;\n# by me; today\n\nkey;value\na;à\n  \n'],
  ['spaces after the commas', 'key, value, Expires At\na, "à", '],
  ['another column', 'Remarks,key,value\n5" wide,a,à'],
  ['an indented array', '// mine\n[\n  {\n    "key": "a",\n    "value": "à"\n  },\n]\n'],
  ['an object that spans chunks', `[{"n":"${'\\"}'.repeat(200_000)}","key":"a","value":"à"}]`],
  ['a delimiter line', 'sep=;\r\nkey;value\r\na;à'],
  ['UTF-16 with tabs', Buffer.from('\ufeffkey\tvalue\r\na\tà\r\n', 'utf16le')],
  ['JSON lines that end in CR', '\r {"key": "a", "value": "à", "ttl": null}\r\r']
])('a file with %s is read', async (_, content) => {
  expect(await read(content)).toEqual(['a=à'])
})

test('another encoding is read if it is named', async () => {
  const content = Buffer.from('key;value\né;5 \x80', 'latin1')
  expect(await read(content, { encoding: 'windows-1252' })).toEqual(['é=5 €'])
  await expect(read(content)).rejects.toThrow('as in --encoding windows-1252')
})

test('a character may span two chunks, but the file must not end within one', async () => {
  const value = '€'.repeat(200_000)
  const content = Buffer.from(`key,value\na,${value}`)
  expect(await read(content)).toEqual([`a=${value}`])
  await expect(read(content.subarray(0, -1))).rejects.toThrow('is not text')
})

test('a missing quote or brace does not hide the following lines', async () => {
  const results = await read('{"key":"a\r\n{"key":"b","value":1\r\nc\r\n{"key":"d","value":2}')
  expect(results.map((result) => result.slice(0, 3))).toEqual(['1: ', '2: ', 'd=2'])
})

test('a row that is cut off is refused', async () => {
  const short = expect.stringMatching(/^2: the row has fewer cells/)
  expect(await read('id,name,city\n1,Ada\n', { keyField: 'id' })).toEqual([short])
  expect(await read('id,name,\n1,\n', { keyField: 'id' })).toEqual(['1={"id":"1","name":""}'])
  expect(await read('key,value,ttl\na,cut o')).toEqual([short])
  expect(await read('key,value,ttl\r\na,1\r\nb,2\r\n')).toEqual(['a=1', 'b=2'])
})

test('a repeated key is counted once, and reported', async () => {
  const file = join(directory, 'repeated.csv')
  const lines = Array.from({ length: 1_502 }, (_, i) => `${i % 1_500},x\n`)
  writeFileSync(file, `id,name\n${lines.join('')}`)
  const result = await importFile({
    args: [file],
    values: new Map<string, unknown>([
      ['key', 'id'],
      ['dryRun', true]
    ]),
    connection: { isQuiet: true },
    signal: new AbortController().signal
  } as unknown as Invocation)
  expect(result.json()).toEqual({ keys: 1_500, expired: 0, dryRun: true, duplicates: 2 })
})

const LIVE = { key: 'a', value: 1 }
const EXPIRED = { ...LIVE, expiresAt: '2000-01-01T00:00:00Z' }

test.each([
  { rows: [LIVE, EXPIRED], keys: 0, expired: 1, duplicates: 1 },
  { rows: [EXPIRED, LIVE], keys: 1, expired: 0, duplicates: 1 },
  { rows: [EXPIRED, LIVE, LIVE, EXPIRED], keys: 0, expired: 1, duplicates: 3 },
  { rows: [LIVE, { ...EXPIRED, key: 'b' }, LIVE], keys: 1, expired: 1, duplicates: 1 }
])('the last line of a key decides whether it has expired: %#', async ({ rows, ...counts }) => {
  const file = join(directory, 'expired.json')
  writeFileSync(file, JSON.stringify(rows))
  const result = await importFile({
    args: [file],
    values: new Map([['dryRun', true]]),
    connection: { isQuiet: true },
    signal: new AbortController().signal
  } as unknown as Invocation)
  expect(result.json()).toEqual({ ...counts, dryRun: true })
})

async function warnings(content: string): Promise<string> {
  const file = join(directory, 'text')
  writeFileSync(file, content)
  await using source = await Source.open(file, new AbortController().signal)
  const misread = new MisreadText()
  for await (const line of await source.lines({})) misread.add(recordOf(line.parse(), undefined, 0))
  return misread.warning() ?? ''
}

test.each(['1.10', 'true', 'null', ' 7', '[1]', '{}', '12345678901234567891'])(
  'the text %j, which the client does not read as a string, is reported by its key',
  async (value) => {
    const row = JSON.stringify({ key: 'a/b', Value: value })
    for (const file of [row, `[${row}]`, `key,value\na/b,"${value}"\n`]) {
      expect(await warnings(file)).toMatch(/read 1 text value as JSON.*: "a\/b"\..* --strings/s)
    }
  }
)

test('other values, and what the client wrote before an export, are not reported', async () => {
  const rows = [
    ...['plain', '007', '1.2.3', '12e4567', 'nullable', '', 1.1, null].map((value) => ({ value })),
    { value: '5', type: 'counter' },
    { value: '5', contentEncoding: 'identity' },
    { valueBase64: 'NQ==' }
  ]
  expect(await warnings(JSON.stringify(rows.map((row, key) => ({ key, ...row }))))).toBe('')
  for (const { header, write } of [CSV, JSON_LINES]) {
    const lines = ['1.10', 5, true, { a: 1 }].map((value, i) =>
      write({ key: `${i}`, value: JSON.stringify(value) })
    )
    expect(await warnings(header + lines.join(''))).toBe('')
  }
})

test('the report counts all such values, and names ten', async () => {
  const lines = Array.from({ length: 5_000 }, (_, i) => `k${i},1.10\n`)
  const warning = await warnings(`key,value\n${lines.join('')}`)
  expect(warning).toContain('5,000 text values')
  expect(warning.match(/"k\d+"/g)).toHaveLength(10)
})

test('whole rows keep all digits and leading zeros', async () => {
  const id = '12345678901234567890'
  expect(await read(`{"id": ${id}, "n": 1.10}`, { keyField: 'id' })).toEqual([
    `${id}={"id":${id},"n":1.10}`
  ])
  expect(await read('id,zip\n7,01234', { keyField: 'ID' })).toEqual(['7={"id":"7","zip":"01234"}'])
})

test.each([
  ['key,value\r\na,"1\r\n2"\r\n\r\nb,1,2', /^5: column 3 has no name/],
  ['key,value\na,1\nb,"2\nc,3', /^3: a quote is not closed/],
  ['id,name\n1,Ada', /^1: the header "id,name" has no column "key".*--key/],
  ['a,1', /^1: the header "a,1" has no column/],
  ['a,1\nkey,value\nb,2', /^1: the header "a,1" has no column/],
  ['key,value\na,"1\nb,"2"', /^2: a quote is not closed/],
  ['key,value,expires\na,1,2030', /^2: the field "expires" is unknown/],
  ['key,value,expiresAt\na,1,2030-02-30T00:00Z', /^2: expiresAt must be a time/],
  ['{"key":"a","type":"list","value":[]}', /^1: the type list needs a Redis key/],
  ['{"key":"{redis:0}a","type":"hash","value":1}', /^1: expected an object/],
  ['{"key":"{redis:0}a","type":"zset","value":[{"member":1}]}', /^1: expected a score/],
  ['key,value,ttl\na,1,60', /^2: ttl must be a duration with a unit/],
  ['key,value,expiresAt\na,1,01/02/2030', /^2: expiresAt must be a time/],
  ['\n{"key":"a"}', /^2: the value is missing/],
  ['{"key":"a",}', /^1: invalid JSON: .* at position 11$/],
  ['[{"key":"a","value":1}', /^1: the array is not closed/],
  ['[1, 2]', /^1: expected a JSON object/],
  [`{"key":"${'k'.repeat(5_000)}","value":1}`, /^1: the key has 5000 bytes; the maximum is 4096/]
])('invalid input %# is refused with its line and cause', async (content, message) => {
  expect((await read(content)).at(-1)).toMatch(message)
})
