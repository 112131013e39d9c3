import { createHash } from 'node:crypto'
import crc32c from 'crc-32/crc32c.js'
import { crc32 } from '../../base/platform/crc32.ts'
import type { NewContent } from '../../layers/files/changes.ts'
import { quote } from '../http/bad-request.ts'
import { CrcCombiner } from './crc-combination.ts'
import { notImplemented } from './errors.ts'

export interface Checksum {
  update(data: Uint8Array): void
  digest(): Buffer
}

/** The checksum algorithms by header name. Each header carries its digest in base64. */
const CHECKSUMS: ReadonlyMap<string, () => Checksum> = new Map([
  ['x-amz-checksum-crc32', () => createCrc32(crc32)],
  ['x-amz-checksum-crc32c', () => createCrc32(crc32c.buf)],
  ['x-amz-checksum-crc64nvme', createCrc64],
  ['x-amz-checksum-sha1', () => createHash('sha1')],
  ['x-amz-checksum-sha256', () => createHash('sha256')],
  ['x-amz-checksum-sha512', () => createHash('sha512')],
  ['x-amz-checksum-md5', () => createHash('md5')],
  ['content-md5', () => createHash('md5')]
])

export const CHECKSUM_PREFIX = 'x-amz-checksum-'
/** The header names of the checksums that are stored with an object. */
export const OBJECT_CHECKSUMS = [...CHECKSUMS.keys()].filter((header) =>
  header.startsWith(CHECKSUM_PREFIX)
)

export function createChecksum(header: string): Checksum {
  const create = CHECKSUMS.get(header)
  if (create === undefined) throw notImplemented(`the checksum ${quote(header)}`)
  return create()
}

/**
 * Wraps `source` to compute the checksum named by `header` while it is read. Without `header`,
 * computes none.
 */
export function withChecksum(
  source: AsyncIterable<Uint8Array>,
  header: string | undefined
): NewContent {
  if (header === undefined) return { source }
  const checksum = createChecksum(header)
  let digest = ''
  async function* read(): AsyncGenerator<Uint8Array> {
    for await (const piece of source) {
      checksum.update(piece)
      yield piece
    }
    digest = checksum.digest().toString('base64')
  }
  return { source: read(), checksums: () => ({ [header]: digest }) }
}

function createCrc32(extend: (data: Uint8Array, crc: number) => number): Checksum {
  let crc = 0
  return {
    update: (data) => {
      crc = extend(data, crc)
    },
    digest: () => bigEndian(crc)
  }
}

/** The reflected polynomial of CRC-64/NVME. */
const POLYNOMIAL = 0x9a6c9329ac4bc9b5n
const TABLE = Array.from({ length: 256 }, (_, byte) => {
  let crc = BigInt(byte)
  for (let bit = 0; bit < 8; bit++) crc = (crc >> 1n) ^ (crc & 1n ? POLYNOMIAL : 0n)
  return crc
})
const HIGH = Int32Array.from(TABLE, (crc) => Number(crc >> 32n))
const LOW = Int32Array.from(TABLE, (crc) => Number(crc & 0xffffffffn))

export const CRC_COMBINERS: ReadonlyMap<string, CrcCombiner> = new Map([
  ['x-amz-checksum-crc32', new CrcCombiner(32, 0xedb88320n)],
  ['x-amz-checksum-crc32c', new CrcCombiner(32, 0x82f63b78n)],
  ['x-amz-checksum-crc64nvme', new CrcCombiner(64, POLYNOMIAL)]
])

/** Computes with two 32-bit halves, because a BigInt for each byte would be too slow. */
function createCrc64(): Checksum {
  let state = { high: -1, low: -1 }
  return {
    update: (data) => {
      let { high, low } = state
      for (let i = 0; i < data.length; i++) {
        const index = (low ^ (data[i] as number)) & 0xff
        low = ((low >>> 8) | (high << 24)) ^ (LOW[index] as number)
        high = (high >>> 8) ^ (HIGH[index] as number)
      }
      state = { high, low }
    },
    digest: () => Buffer.concat([bigEndian(~state.high), bigEndian(~state.low)])
  }
}

const bigEndian = (word: number): Buffer => Buffer.from([word >> 24, word >> 16, word >> 8, word])
