import { expect, test } from 'vitest'
import { jsonBytes } from '../../../../../src/interfaces/http/json-bytes.ts'
import { jsonSizeOf, jsonStream } from '../../../../../src/interfaces/http/output/json-stream.ts'

test.each([
  ['empty', Buffer.alloc(0)],
  ['escaped', Buffer.from('\ufeff"\\\0\n'.repeat(20_000))],
  ['multi-byte', Buffer.from(`x${'€😀'.repeat(30_000)}`)],
  ['binary', Buffer.alloc(100_001, 0xff)],
  ['truncated', Buffer.from('€'.repeat(20_000)).subarray(0, -1)]
])('%s values are streamed as JSON.stringify writes them', async (_, bytes) => {
  const documentOf = (value: unknown) => ({ id: null, results: [{ value, n: 1 }, [], { value }] })
  const expected = JSON.stringify(documentOf(jsonBytes(bytes)))
  expect(Buffer.concat(await jsonStream(documentOf(bytes)).toArray()).toString()).toBe(expected)
  expect(jsonSizeOf(documentOf(bytes))).toBe(Buffer.byteLength(expected))
})
