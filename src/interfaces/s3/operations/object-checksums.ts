import type {
  Checksums,
  FileRecord,
  PartRecord,
  UploadChecksum
} from '../../../layers/files/layout.ts'
import { quote } from '../../http/bad-request.ts'
import { CHECKSUM_PREFIX, CRC_COMBINERS, createChecksum, OBJECT_CHECKSUMS } from '../checksums.ts'
import { notImplemented, S3Error } from '../errors.ts'
import { headerOf, type S3Request } from '../request.ts'
import type { Xml } from '../xml.ts'

// The checksum of a multipart object has one of two types. FULL_OBJECT is the CRC of all its bytes.
// COMPOSITE is the checksum of the parts' checksums, followed by "-" and the number of parts.

export const ALGORITHM_HEADER = 'x-amz-checksum-algorithm'
export const TYPE_HEADER = 'x-amz-checksum-type'
/**
 * Fits a CRC for each of 10,000 parts, or 3,400 of SHA-256. A listing transfers whole records, and
 * the extents of a record may take 500 KB.
 */
const PART_CHECKSUMS_BYTES_MAX = 160 * 1024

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
  checkSize(
    request,
    parts.reduce((sum, part) => sum + part.size, 0)
  )
  const checksums = declared ? { [declared.header]: combine(parts, declared) } : {}
  for (const header of OBJECT_CHECKSUMS) {
    const expected = headerOf(request, header)
    if (expected === undefined) continue
    const isFull = CRC_COMBINERS.has(header) && !expected.includes('-')
    const actual = checksums[header] ?? combine(parts, withType(request, header, isFull))
    checkChecksum(request, header, actual, parts.length)
    checksums[header] = actual
  }
  return checksums
}

/** Like `verifyObject`, for a request that is repeated after the object has been made. */
export function verifyCompleted(request: S3Request, file: FileRecord, partCount: number): void {
  checkSize(request, file.size)
  for (const header of OBJECT_CHECKSUMS) {
    checkChecksum(request, header, file.checksums?.[header] ?? 'unknown', partCount)
  }
}

function checkSize(request: S3Request, size: number): void {
  const expected = headerOf(request, 'x-amz-mp-object-size')
  if (expected === undefined || Number(expected) === size) return
  throw new S3Error('InvalidRequest', `the parts have ${size} bytes, not ${quote(expected)}`)
}

function checkChecksum(request: S3Request, header: string, actual: string, partCount: number) {
  const expected = headerOf(request, header)
  // Clients may omit the `-N` suffix that gives the number of parts.
  if (expected === undefined || actual === expected || actual === `${expected}-${partCount}`) return
  throw new S3Error('BadDigest', `${header} does not match the object, whose checksum is ${actual}`)
}

/** The checksums of the parts that are not empty, if the object's record has room for them. */
export function partChecksumsOf(parts: readonly PartRecord[], checksums: Checksums) {
  const [header] = Object.keys(checksums)
  if (header === undefined) return undefined
  const sums = parts.flatMap((part) => (part.size > 0 && part.checksums?.[header]) || [])
  return JSON.stringify(sums).length <= PART_CHECKSUMS_BYTES_MAX ? sums : undefined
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
