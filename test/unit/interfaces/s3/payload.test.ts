import { hash } from 'node:crypto'
import { Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { expect, test } from 'vitest'
import { decodeChunked } from '../../../../src/interfaces/s3/aws-chunked.ts'
import { CRC_COMBINERS, createChecksum } from '../../../../src/interfaces/s3/checksums.ts'

const byteByByte = (body: string) => Readable.from([...body].map((c) => Buffer.from(c)))

test.each([
  ['crc32', 'cbf43926'],
  ['crc32c', 'e3069283'],
  ['crc64nvme', 'ae8b14860a799888']
])('%s has its standard check value', (name, expected) => {
  const checksum = createChecksum(`x-amz-checksum-${name}`)
  for (const part of ['1234', '56789']) checksum.update(Buffer.from(part))
  expect(checksum.digest().toString('hex')).toBe(expected)
})

test.each([...CRC_COMBINERS])('the %s of parts combines to that of the whole', (name, combiner) => {
  const whole = createChecksum(name)
  const parts = [5, 0, 1, 65_535, 4_096].map((size) => {
    const part = createChecksum(name)
    for (const checksum of [whole, part]) checksum.update(Buffer.alloc(size, String(size)))
    return { size, digest: part.digest() }
  })
  expect(combiner.combine(parts)).toEqual(whole.digest())
})

test('each chunk and the trailers of a body are passed to the signature check', async () => {
  const body =
    '3;chunk-signature=s1\r\na\r\n\r\n0;chunk-signature=s2\r\nx-sum:7\n\r\n' +
    'x-amz-trailer-signature:s3\r\n\r\n'
  const checked: string[][] = []
  const record = (...args: string[]): void => void checked.push(args)
  const trailers = new Map<string, string>()
  const signatures = { verifyChunk: record, verifyTrailer: record }
  expect(await text(decodeChunked(byteByByte(body), signatures, trailers))).toBe('a\r\n')
  expect(trailers.get('x-sum')).toBe('7')
  expect(checked).toEqual([
    [hash('sha256', 'a\r\n'), 's1'],
    [hash('sha256', ''), 's2'],
    ['x-sum:7\n', 's3']
  ])
})

test.each(['', '3\r\nab', '3\r\nabc\r\n', '2\r\nabc\r\n0\r\n', '0\r\n\r\n1\r\na', 'z\r\n'])(
  'the truncated or malformed body %j is refused',
  async (body) => {
    const decoded = text(decodeChunked(byteByByte(body), undefined, new Map()))
    await expect(decoded).rejects.toMatchObject({ code: 'IncompleteBody' })
  }
)
