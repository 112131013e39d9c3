import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import fc from 'fast-check'
import { afterAll, expect, test } from 'vitest'
import { FORMATS } from '../../../src/cli/transfer/formats.ts'
import { fieldsOf, InvalidRecord, recordOf } from '../../../src/cli/transfer/record.ts'
import { Source } from '../../../src/cli/transfer/source.ts'

const directory = mkdtempSync(join(tmpdir(), 'keymesh-transfer-'))
afterAll(() => rmSync(directory, { recursive: true }))

/** Returns `key=value` for each valid line, and `line: reason` for each invalid one. */
async function read(content: string | Buffer, keyField?: string, encoding?: 'hex') {
  const file = join(directory, 'input')
  writeFileSync(file, content)
  await using source = await Source.open(file, new AbortController().signal)
  const results: string[] = []
  for await (const line of await source.lines(undefined)) {
    try {
      const { key, value } = recordOf(line.parse(), keyField, 0)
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
  const pairs = fc.sample(fc.tuple(anyBytes, anyBytes), { seed: 1, numRuns: 1_000 })
  const { header, write } = FORMATS[name]
  const lines = pairs.map(([key, value]) => write(fieldsOf({ key, value, revision: 1 }, 0)))
  const expected = pairs.map((pair) => pair.map((bytes) => bytes.toString('hex')).join('='))
  expect(await read(header + lines.join(''), undefined, 'hex')).toEqual(expected)
})

test('a spreadsheet does not take an exported value for a formula', () => {
  expect(FORMATS.csv.write({ key: '-5', value: '=1+1' })).toMatch(/^-5,'=1\+1,/)
})

test.each([
  ['a byte order mark and CRLF', '\ufeffkey,value\r\na,à\r\n'],
  ['semicolons and empty rows', '\n Key; Value;\n;;\na;à;'],
  ['a delimiter line', 'sep=;\r\nkey;value\r\na;à'],
  ['UTF-16 with tabs', Buffer.from('\ufeffkey\tvalue\r\na\tà\r\n', 'utf16le')],
  ['JSON lines that end in CR', '\r {"key": "a", "value": "à", "ttl": null}\r\r']
])('a file with %s is read', async (_, content) => {
  expect(await read(content)).toEqual(['a=à'])
})

test('whole rows keep all digits and leading zeros', async () => {
  const id = '12345678901234567890'
  expect(await read(`{"id": ${id}, "n": 1.10}`, 'id')).toEqual([`${id}={"id":${id},"n":1.10}`])
  expect(await read('id,zip\n7,01234', 'id')).toEqual(['7={"id":"7","zip":"01234"}'])
})

test.each([
  ['key,value\r\na,"1\r\n2"\r\n\r\nb,1,2', /^5: column 3 has no name/],
  ['key,value\na,1\nb,"2\nc,3', /^3: a quote is not closed/],
  [Buffer.from('key,value\na,é', 'latin1'), /^2: the text is not UTF-8/],
  ['id,name\n1,Ada', /^2: the field "id" is unknown.*--key/],
  ['key,value,ttl\na,1,60', /^2: ttl must be a duration with a unit/],
  ['key,value,expiresAt\na,1,01/02/2030', /^2: expiresAt must be a time/],
  ['\n{"key":"a"}', /^2: the value is missing/],
  ['{"key":"a",}', /^1: invalid JSON/],
  ['[{"key":"a","value":1}]', /^1: each line must be one JSON object/],
  [`{"key":"${'k'.repeat(5_000)}","value":1}`, /^1: the key has 5000 bytes; the maximum is 4096/]
])('invalid input %# is refused with its line and cause', async (content, message) => {
  expect((await read(content)).at(-1)).toMatch(message)
})
