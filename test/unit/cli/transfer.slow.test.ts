import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { gzipSync, zstdCompressSync } from 'node:zlib'
import { parse } from 'csv-parse/sync'
import * as fc from 'fast-check'
import { afterAll, expect, test } from 'vitest'
import type { Invocation } from '../../../src/cli/result.ts'
import { Columns } from '../../../src/cli/transfer/columns.ts'
import { CSV } from '../../../src/cli/transfer/csv.ts'
import { importFile } from '../../../src/cli/transfer/import.ts'
import {
  isEmbedded,
  JSON_LINES,
  parseExactly,
  readMembers
} from '../../../src/cli/transfer/json.ts'
import { fieldsOf, InvalidRecord, recordOf, textOf } from '../../../src/cli/transfer/record.ts'
import { redisWritesOf } from '../../../src/cli/transfer/redis-values.ts'
import { type ReadOptions, Source } from '../../../src/cli/transfer/source.ts'

const directory = mkdtempSync(join(tmpdir(), 'keymesh-transfer-'))
afterAll(() => rmSync(directory, { recursive: true }))

/** Returns `key=value` for each valid line, and `line: reason` for each invalid one. */
async function read(
  content: string | Buffer,
  options: ReadOptions & { name?: string } = {},
  encoding?: 'hex'
) {
  const file = join(directory, options.name ?? 'input')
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
    fc.string({ unit: fc.constantFrom(...'"\',;|=+-@＝1e. \t\r\n\ufeffàé'), minLength: 1 }),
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

test.each([',', ';', '\t', '|', ' '])(
  'no exported cell is a formula if split at %j',
  async (delimiter) => {
    const pairs = await fc.sample(fc.tuple(anyBytes, anyBytes), { seed: 1, numRuns: 1_000 })
    const objects = pairs.map(
      ([a, b], i) => [`${i}`, { a: `${a}`, id: `${i}`, b: `${b}` }] as const
    )
    const lines = [
      ...pairs.map(([key, value]) => CSV.write(fieldsOf({ key, value, revision: 1 }))),
      ...inColumns(objects).lines
    ]
    // A spreadsheet honours only the quotes at which it believes that a cell begins.
    const cells = lines.flatMap((line) =>
      delimiter === ','
        ? parse(line).flat()
        : line
            .split(new RegExp(`[${delimiter}\r\n]`))
            .map((cell, i) => (i ? cell.replace(/^"+/, '') : cell))
    )
    // A lone sign is text.
    const harmless = delimiter === ' ' ? /^[=+\-@][\d.,]*$/ : /^-[\d.]+$/
    expect(cells.filter((cell) => /^ *[=+\-@＝]/.test(cell) && !harmless.test(cell))).toEqual([])
  }
)

test('an export keeps harmless text and negative values readable', () => {
  expect(CSV.write({ key: '-5', value: '=1+1' })).toMatch(/^'-5,'=1\+1,/)
  expect(CSV.write({ key: 'a;b - c', value: '-5' })).toMatch(/^"a;b - c",-5,/)
  expect(() => CSV.write({ key: 'a', contentEncoding: 'a|+1' })).toThrow('--format jsonl')
})

test('no export has a string that an import would store with quotes', async () => {
  for (const value of await fc.sample(anyBytes, { seed: 1, numRuns: 1_000 })) {
    const line = JSON.parse(JSON_LINES.write(fieldsOf({ key: value, value, revision: 1 })))
    expect(typeof line.value === 'string' && isEmbedded(line.value)).toBe(false)
  }
})

/** Runs `keymesh import --dry-run`. */
async function check(content: string, flags: Readonly<Record<string, string>> = {}) {
  const file = join(directory, 'checked')
  writeFileSync(file, content)
  const messages: string[] = []
  const invocation = {
    args: [file],
    values: new Map(Object.entries({ ...flags, dryRun: true })),
    connection: { isQuiet: true },
    signal: new AbortController().signal
  } as unknown as Invocation
  const { json, exitCode } = await importFile(invocation, undefined, (one) => messages.push(one))
  return { counts: json(), exitCode, messages: messages.join('\n') }
}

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

test('a repeated key is counted once, named, and ends the import with 1', async () => {
  const lines = Array.from({ length: 1_502 }, (_, i) => `${i % 1_500},x\n`)
  expect(await check(`id,name\n${lines.join('')}`, { key: 'id' })).toEqual({
    counts: { keys: 1_500, expired: 0, dryRun: true, duplicates: 2 },
    exitCode: 1,
    messages: expect.stringMatching(/left out 2 lines.* "0", "1"$/)
  })
})

test('a field that is left out ends the import with 1, if a selected row fills it', async () => {
  const content = 'key,value,note\na,x,\nb,y,urgent\n'
  expect(await check(content)).toMatchObject({
    exitCode: 1,
    messages: expect.stringContaining('"note" is left out')
  })
  expect(await check(content, { prefix: 'a' })).toMatchObject({ exitCode: 0, messages: '' })
})

test.each(['Total', 'Grand Total:', 'Summe', 'TOTAL GÉNÉRAL'])(
  'a last row %j is named',
  async (label) => {
    const messagesOf = async (rows: string) =>
      (await check(`id,n\n${rows}`, { key: 'id' })).messages
    expect(await messagesOf(`a,1\n${label},1\n\n`)).toContain(
      `"${label}" on line 3, looks like a total`
    )
    expect(await messagesOf(`${label},1\n${label} Recall,1\n`)).toBe('')
  }
)

const LIVE = { key: 'a', value: 1 }
const EXPIRED = { ...LIVE, expiresAt: '2000-01-01T00:00:00Z' }

test.each([
  { rows: [LIVE, EXPIRED], keys: 0, expired: 1, duplicates: 1 },
  { rows: [EXPIRED, LIVE], keys: 1, expired: 0, duplicates: 1 },
  { rows: [EXPIRED, LIVE, LIVE, EXPIRED], keys: 0, expired: 1, duplicates: 3 },
  { rows: [LIVE, { ...EXPIRED, key: 'b' }, LIVE], keys: 1, expired: 1, duplicates: 1 }
])('the last line of a key decides whether it has expired: %#', async ({ rows, ...counts }) => {
  expect((await check(JSON.stringify(rows))).counts).toEqual({ ...counts, dryRun: true })
})

const warnings = async (content: string): Promise<string> => (await check(content)).messages

test.each(['1.10', 'true', 'null', ' 7', '[1]', '{}', '12345678901234567891'])(
  'the cell %j, which the client does not read as a string, is reported by its key',
  async (value) => {
    const warning = await warnings(`key,value\na/b,"${value}"\n`)
    expect(warning).toMatch(/read 1 text value as JSON.*: "a\/b"\..* --strings/s)
    // In JSON, only a string that an export could have written is ambiguous.
    const row = JSON.stringify({ key: 'a/b', Value: value })
    expect(await warnings(row)).toBe(value === ' 7' ? warning : '')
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

test('a number keeps its spelling wherever it stands', () => {
  const numbers =
    '0 -0 7 1.5 1.50 1.0 1e3 1E+21 1e400 0.0000001 9007199254740993 0.30000000000000004'
  for (const number of numbers.split(' ')) {
    for (const place of [
      'N',
      ' N\n',
      '[N]',
      '["a:1",\tN ,2]',
      '{"a":N}',
      '{"\\"" : N\r\n,"b":1}'
    ]) {
      const text = place.replace('N', number)
      expect(JSON.stringify(parseExactly(text))).toBe(text.replace(/\s/g, ''))
    }
  }
})

test('a value is embedded only if it is JSON that reads back unchanged', () => {
  const nested = (levels: number): string => '['.repeat(levels) + ']'.repeat(levels)
  const embedded = ['-1.50', '1E3', 'null', '{"a":[1.0,"é"]}', nested(500)]
  const quoted = ['007', '2026-01-31', '"a"', '{"a": 1}', '{"a":1,"a":1}', '{a}', nested(501)]
  expect([...embedded, ...quoted].filter(isEmbedded)).toEqual(embedded)
})

test('an object that is nested too deeply is refused with its line', async () => {
  const value = '['.repeat(100_000) + ']'.repeat(100_000)
  expect(await read(`\n{"key":"a","value":${value}}`)).toEqual([
    expect.stringMatching(/^2: invalid JSON/)
  ])
})

test('a brace at the start of a line begins a value only where one is expected', async () => {
  const content = '{"key":"a}\\"{","value":[\n{"b":\n{}},\n{}]}\n{"key":"c" \n{"key":"d","value":2}'
  expect(await read(content)).toEqual([
    'a}"{=[{"b":{}},{}]',
    expect.stringMatching(/^5: invalid JSON/),
    'd=2'
  ])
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

test('gzip is recognized by its content, in any format and across chunks', async () => {
  const value = '€'.repeat(200_000)
  const members = [gzipSync('key;value\n'), gzipSync(`a;${value}`)]
  expect(await read(Buffer.concat(members))).toEqual([`a=${value}`])
  expect(await read(gzipSync(Buffer.from('\ufeffkey,value\na,à', 'utf16le')))).toEqual(['a=à'])
  expect(await read(gzipSync('{"a":1}'), { name: 'A.JSON.GZ' })).toEqual(['a=1'])
  // As release 0.6.0 exported it.
  expect(await read('{"key":"a","value":1}\n', { name: 'a.csv.gz' })).toEqual(['a=1'])
})

test.each(['key,value\na,1\n', '{"key":"a","value":1}\n'])(
  'a truncated, damaged or foreign archive of %j is refused',
  async (text) => {
    const whole = gzipSync(text + '\n'.repeat(300_000))
    const damaged = whole.map((byte, i) => (i === whole.length - 5 ? ~byte : byte))
    for (const bytes of [whole.subarray(0, 2), whole.subarray(0, -1), Buffer.from(damaged)])
      await expect(read(bytes)).rejects.toThrow('gzip data is truncated or damaged')
    await expect(read(zstdCompressSync(text), { name: 'a.gz' })).rejects.toThrow('unpack any other')
  }
)

const AS_JSON = { name: 'input.json' }

test('a plain object keeps each member, with all its digits', async () => {
  const content =
    '\ufeff{\r\n"a\\",}": [1,{"b":"]"}], "__proto__": {"__proto__":1},\n' +
    '"n": 12345678901234567890, "7": null, "n" : "x"}\n'
  expect(await read(content, AS_JSON)).toEqual([
    'a",}=[1,{"b":"]"}]',
    '__proto__={"__proto__":1}',
    'n=12345678901234567890',
    '7=null',
    'n=x'
  ])
  expect(await check(content, { format: 'object' })).toMatchObject({
    counts: { keys: 4, duplicates: 1 },
    exitCode: 1
  })
})

test('any object is read as its members, indented or not', async () => {
  const objects = fc.dictionary(fc.string({ minLength: 1 }), fc.jsonValue())
  for (const [i, object] of (await fc.sample(objects, { seed: 1, numRuns: 50 })).entries()) {
    expect(await read(JSON.stringify(object, null, i % 2), { format: 'object' })).toEqual(
      Object.entries(object).map(([key, value]) => `${key}=${textOf(value)}`)
    )
  }
})

test('a member is available before the rest of its object has been read', async () => {
  async function* chunks() {
    yield '{"a":1,'
    await Promise.reject(new Error('read too far'))
  }
  const lines = readMembers({ chunks: chunks(), start: '', keyField: undefined })
  const { value } = await lines[Symbol.asyncIterator]().next()
  expect(value.parse()).toEqual({ key: 'a', value: 1 })
})

test('rows in a .json file remain rows', async () => {
  const long = `{"note":"${'x'.repeat(300_000)}","Key":"a","value":1}`
  expect(await read(long, AS_JSON)).toEqual(['a=1'])
  expect(await read('{"id":1}', { ...AS_JSON, keyField: 'id' })).toEqual(['1={"id":1}'])
})

test.each([
  ['input.jsonl', '{"id":1,"name":"Ada"}'],
  ['input.json', '{"id":1}\n{"id":2}'],
  ['input.json', '{"name":"a","value":1}'],
  ['input.json', '{"key":"secret","ttl":30}'],
  ['input.json', '{"rows":[{"key":"a","value":1}]}']
])('%s with %j is ambiguous, and the message names the flag', async (name, content) => {
  expect((await read(content, { name }))[0]).toMatch(/^1: .*--format object/)
})

test.each([
  ['{"a":1,\n"b":2', /^2: the object is not closed/],
  ['{"a":1 "b":2}', /^1: invalid JSON/],
  ['{"a":{"x":1,"x":2}}', /^1: the value of "a" has "x" a second time/],
  ['{"a":1}\n{"b":2}', /^2: expected one JSON object/],
  ['[{"a":1}]', /^1: expected one JSON object/]
])('the object %j is refused', async (content, message) => {
  expect((await read(content, { format: 'object' })).at(-1)).toMatch(message)
})

type Stored = readonly [key: string, value: unknown, expiresAt?: number]

function inColumns(stored: readonly Stored[], keyField = 'id', prefix = '') {
  const entries = stored.map(([key, value, expiresAt]) => ({
    key: Buffer.from(key),
    value: Buffer.from(textOf(value)),
    revision: 1,
    ...(expiresAt !== undefined && { expiresAt })
  }))
  const columns = new Columns(keyField, prefix)
  for (const entry of entries) columns.discover(entry)
  const lines = [columns.header, ...entries.flatMap((entry) => columns.write(entry))]
  const [omitted, changed]: [string[], string[]] = [[], []]
  columns.report(
    (message) => omitted.push(message),
    (message) => changed.push(message)
  )
  return { lines, omitted, changed }
}

test('an import restores the columns of each value that the export does not report', async () => {
  const texts = await fc.sample(fc.tuple(anyBytes, anyBytes), { seed: 2, numRuns: 500 })
  const exact = texts
    .map(([a, b], i): Stored => {
      const key = `${a}${i}`
      return [key, { 'a|b|c|d': `${b}`, '@id': key, ['__proto__']: `${a}` }]
    })
    .filter((one) => inColumns([one], '@id').omitted.length === 0)
  expect(exact.length).toBeGreaterThan(100)
  const { lines, changed } = inColumns(exact, '@id')
  expect(changed).toEqual([])
  expect(await read(lines.join(''), { keyField: '@id' })).toEqual(
    exact.map(([key, value]) => `${key}=${textOf(value)}`)
  )
})

test('the key column has the prefix only if the values do', () => {
  expect(inColumns([['p/1', { id: '1' }]], 'id', 'p/').lines).toEqual(['id\n', '1\n'])
  expect(inColumns([['p/1', { id: 'p/1' }]], 'id', 'p/').lines).toEqual(['id\n', 'p/1\n'])
  expect(inColumns([]).lines).toEqual(['id\n'])
})

test('columns report what they cannot express', () => {
  const { lines, omitted, changed } = inColumns([
    ['1', '{"id":1,"n":12345678901234567890}'],
    ['2', { tags: ['x'] }],
    ['3', [1]],
    ['4', { id: 'other' }],
    ['5', { id: '5', n: 'a;=1', tags: '\0' }, 1],
    ['6', { ' n': '' }]
  ])
  expect(lines.join('')).toBe(
    'id,n,tags\n1,12345678901234567890,\n2,,"[""x""]"\n5,"a;\'=1",\ufffd\n'
  )
  expect(omitted.join('\n')).toMatch(
    /not JSON objects.*"3".*\n.*differs.*"4".*\n.*expiry.*"5".*\n.*altered.*"5".*\n.*names.*"6"/
  )
  expect(changed.join('\n')).toMatch(/as strings \(2 keys: "1", "2"\).*\n.*missing.*"1", "2"/)
})

test('values that use their fields as a dictionary are refused', () => {
  const stored = Array.from({ length: 7_000 }, (_, i): Stored => [`${i}`, { [`field ${i}`]: '' }])
  expect(() => inColumns(stored)).toThrow('export without --key')
})
