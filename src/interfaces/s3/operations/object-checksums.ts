import type { Checksums, PartRecord, UploadChecksum } from '../../../layers/files/layout.ts'
import { quote } from '../../http/bad-request.ts'
import { CHECKSUM_PREFIX, CRC_COMBINERS, createChecksum, OBJECT_CHECKSUMS } from '../checksums.ts'
import { notImplemented, S3Error } from '../errors.ts'
import { headerOf, type S3Request } from '../request.ts'
import type { Xml } from '../xml.ts'

// The checksum of a multipart object has one of two types. FULL_OBJECT is the CRC of all its bytes.
// COMPOSITE is the checksum of the parts' checksums, followed by "-" and the number of parts.

export const ALGORITHM_HEADER = 'x-amz-checksum-algorithm'
export const TYPE_HEADER = 'x-amz-checksum-type'

export const algorithmOf = (header: string): string =>
  header.slice(CHECKSUM_PREFIX.length).toUpperCase()

export const elementOf = (header: string): string => `Checksum${algorithmOf(header)}`

export const checksumElements = (checksums: Checksums = {}): Xml =>
  Object.fromEntries(Object.entries(checksums).map(([header, sum]) => [elementOf(header), sum]))

export function checksumTypeOf(checksums: Checksums = {}): string | undefined {
  const [sum] = Object.values(checksums)
  return sum && (sum.includes('-') ? 'COMPOSITE' : 'FULL_OBJECT')
}

/** Returns the header name of the checksum that the client asks the server to compute. */
export function requestedChecksum(request: S3Request): string | undefined {
  const algorithm = headerOf(request, ALGORITHM_HEADER)
  if (!algorithm) return undefined
  const header = CHECKSUM_PREFIX + algorithm.toLowerCase()
  if (OBJECT_CHECKSUMS.includes(header)) return header
  throw notImplemented(`the checksum ${quote(algorithm)}`)
}

/** Parses the checksum settings of a CreateMultipartUpload request. */
export function uploadChecksumOf(request: S3Request): UploadChecksum | undefined {
  const header = requestedChecksum(request)
  if (header === undefined) return undefined
  return withType(request, header, algorithmOf(header) === 'CRC64NVME')
}

function withType(request: S3Request, header: string, defaultsToFull: boolean): UploadChecksum {
  const type = headerOf(request, TYPE_HEADER) || (defaultsToFull ? 'FULL_OBJECT' : 'COMPOSITE')
  if (type === 'COMPOSITE' || (type === 'FULL_OBJECT' && CRC_COMBINERS.has(header))) {
    return { header, type }
  }
  const rule = `${TYPE_HEADER} must be COMPOSITE, or FULL_OBJECT with a CRC`
  throw new S3Error('InvalidRequest', `${rule}, not ${quote(type)} with ${algorithmOf(header)}`)
}

/**
 * Returns the checksums of the object that `parts` form. Throws S3Error if the
 * CompleteMultipartUpload request expects another checksum or size.
 */
export function verifyObject(
  request: S3Request,
  parts: readonly PartRecord[],
  declared: UploadChecksum | undefined
): Checksums {
  const size = parts.reduce((sum, part) => sum + part.size, 0)
  const expectedSize = headerOf(request, 'x-amz-mp-object-size')
  if (expectedSize !== undefined && Number(expectedSize) !== size) {
    throw new S3Error('InvalidRequest', `the parts have ${size} bytes, not ${quote(expectedSize)}`)
  }
  const checksums = declared ? { [declared.header]: combine(parts, declared) } : {}
  for (const header of OBJECT_CHECKSUMS) {
    const expected = headerOf(request, header)
    if (expected === undefined) continue
    const isFull = CRC_COMBINERS.has(header) && !expected.includes('-')
    const actual = checksums[header] ?? combine(parts, withType(request, header, isFull))
    // Clients may omit the `-N` suffix that gives the number of parts.
    if (actual !== expected && actual !== `${expected}-${parts.length}`) {
      throw new S3Error(
        'BadDigest',
        `${header} does not match the object, whose checksum is ${actual}`
      )
    }
    checksums[header] = actual
  }
  return checksums
}

function combine(parts: readonly PartRecord[], { header, type }: UploadChecksum): string {
  const digests = parts.map(({ number, size, checksums }) => {
    const sum = checksums?.[header]
    if (sum !== undefined) return { size, digest: Buffer.from(sum, 'base64') }
    const advice = 'name that algorithm when you create the upload'
    throw new S3Error('InvalidRequest', `part ${number} has no ${algorithmOf(header)}; ${advice}`)
  })
  const combiner = CRC_COMBINERS.get(header)
  if (type === 'FULL_OBJECT' && combiner) return combiner.combine(digests).toString('base64')
  const checksum = createChecksum(header)
  for (const { digest } of digests) checksum.update(digest)
  return `${checksum.digest().toString('base64')}-${parts.length}`
}
