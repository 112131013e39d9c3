import { Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { expect, test } from 'vitest'
import { boundaryOf, Form } from '../../../../src/interfaces/s3/form.ts'
import { checkPolicy } from '../../../../src/interfaces/s3/form-policy.ts'

const part = (disposition: string, value: string) =>
  `--edge\r\nContent-Disposition: form-data; ${disposition}\r\n\r\n${value}\r\n`
const KEY = part('name="Key"', 'ü/a')
const FILE = part('name="file"', 'content')
const END = '--edge--\r\n'

async function read(body: string, pieceBytes = 4_096) {
  const bytes = Buffer.from(body)
  const pieces = Array.from({ length: Math.ceil(bytes.length / pieceBytes) }, (_, i) =>
    bytes.subarray(i * pieceBytes, (i + 1) * pieceBytes)
  )
  const stream = Readable.from(pieces)
  const form = new Form('edge')
  await form.readFields(stream.iterator({ destroyOnReturn: false }))
  const file = await text(form.readFile(stream))
  return { fields: Object.fromEntries(form.fields), filename: form.filename, file }
}

test.each([1, 2, 7, 4_096])('a form is read from pieces of %i bytes', async (pieceBytes) => {
  const file = '\r\n--edg\r\n\r\n--\r\n-edge\r'
  const parts = [KEY, part('name=empty', ''), part('filename="C:\\a; name=b"; name="file"', file)]
  expect(await read([...parts, part('name="submit"', 'Go'), END].join(''), pieceBytes)).toEqual({
    fields: { key: 'ü/a', empty: '' },
    filename: 'a; name=b',
    file
  })
})

test.each([
  ['filename="say \\"hi\\"; now.txt"', 'say "hi"; now.txt'],
  ['filename="C:\\folder\\"', ''],
  [`filename="=?utf-8?B?w7w=?="; filename*=utf-8''%C3%BC`, 'ü']
])('%s names the file', async (parameter, filename) => {
  expect(await read(part(`${parameter}; name=file`, '') + END)).toMatchObject({ filename })
})

const fileWith = (line: string): string => part('name="file"', `half\r\n${line}\r\nrest`) + END

test.each([
  ['has the last boundary in its file', fileWith('--edge--'), /contains the boundary/],
  [
    'has a longer boundary in its file',
    fileWith(part('name=a', '').replace('edge', 'edge2')),
    /contains the boundary/
  ],
  ['has a field without a name', part('nom=a', '') + FILE + END, /no name/],
  ['is cut off in the file', KEY + FILE, /ends before/],
  ['is cut off after the file', `${KEY}${FILE}--edge`, /ends before/],
  ['has no file', KEY + END, /no field called file/],
  ['has two files', KEY + FILE + FILE + END, /follows the file/],
  ['repeats a field', KEY + part('name="key"', 'b') + FILE + END, /repeats/],
  ['has a huge field', part('name="a"', 'x'.repeat(30_000)) + FILE + END, /exceed/],
  ['has a huge epilogue', FILE + END + 'x'.repeat(30_000), /exceed/]
])('a form that %s is refused', (_, body, message) => expect(read(body)).rejects.toThrow(message))

test('only multipart/form-data has a boundary', () => {
  expect(boundaryOf('Multipart/Form-Data; charset=utf-8; boundary="a b"')).toBe('a b')
  expect(boundaryOf('application/xml')).toBeUndefined()
  expect(() => boundaryOf('multipart/form-data')).toThrow(/no boundary/)
})

const expiration = '2030-01-01T00:00:00Z'
const CONDITIONS = [{ bucket: 'b' }, ['starts-with', '$Content-Type', 'image/']]

function check(conditions: readonly unknown[], fields: object = {}, now = 0) {
  const policy = btoa(JSON.stringify({ expiration, conditions }))
  const all = { bucket: 'b', 'content-type': 'image/png', 'x-ignore-a': '', policy, ...fields }
  return checkPolicy(policy, new Map(Object.entries(all)), now)
}

test('every size range of a policy applies', () => {
  const ranges = [
    ['content-length-range', 5, 90],
    ['content-length-range', '1', '70']
  ]
  expect(check([...CONDITIONS, ...ranges])).toEqual({ min: 5, max: 70 })
})

test.each([
  { bucket: 'c' },
  { 'content-type': 'text/html' },
  { 'content-type': 'image/png, text/html' },
  { 'x-amz-meta-added': '1' }
])('a policy forbids the fields %j', (fields) => {
  expect(() => check(CONDITIONS, fields)).toThrow(/forbids/)
})

test('a policy expires', () => {
  expect(() => check(CONDITIONS, {}, Date.parse(expiration) + 1)).toThrow(/expired/)
})

test.each([[['ends-with', '$key', 'a']], [['eq', 'key', 'a']], [{ key: ['a'] }], [null], ['key']])(
  'the unknown condition %j is refused',
  (condition) => expect(() => check([...CONDITIONS, condition])).toThrow(/is not a condition/)
)
