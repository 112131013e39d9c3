import type { Checksums, FileRecord } from '../../../layers/files/layout.ts'
import { quote } from '../../http/bad-request.ts'
import { evaluateConditions } from '../../http/files/conditions.ts'
import { pickHeaders } from '../../http/files/transfers.ts'
import { OBJECT_CHECKSUMS } from '../checksums.ts'
import { S3Error } from '../errors.ts'
import { headerOf, parseInteger, pathOf } from '../request.ts'
import type { Xml } from '../xml.ts'
import { objectHeadersOf } from './attributes.ts'
import { type Context, PAGE_ENTRIES_MAX, type Result } from './context.ts'
import { partNumberOf } from './multipart.ts'
import { checksumElements, checksumTypeOf, TYPE_HEADER } from './object-checksums.ts'
import { findObject } from './objects.ts'

const ATTRIBUTES = 'x-amz-object-attributes'
const MAX_PARTS = 'x-amz-max-parts'
const PART_MARKER = 'x-amz-part-number-marker'
export const ATTRIBUTE_HEADERS = [ATTRIBUTES, MAX_PARTS, PART_MARKER]

interface Part {
  readonly number: number
  readonly start: number
  readonly end: number
  readonly checksums: Checksums | undefined
}

export async function getObject(context: Context): Promise<undefined> {
  const { store, transfers, response, budget } = context
  const record = await findObject(store, context)
  const part = context.query.has('partNumber') ? findPart(context, record) : undefined
  const headers = { ...objectHeadersOf(context, record), ...checksumHeaders(context, record, part) }
  const range = record.size === 0 ? undefined : part
  if (range !== undefined && record.uploadId !== undefined) {
    headers['x-amz-mp-parts-count'] = String(record.extents.length)
  }
  await transfers.send(response, { store, path: pathOf(context), record, range, headers, budget })
}

/** Clients compare a checksum with the body that they get, so a range and a 304 have none. */
function checksumHeaders(
  { headers }: Context,
  record: FileRecord,
  part: Part | undefined
): Record<string, string> {
  if (headers['x-amz-checksum-mode'] !== 'ENABLED' || headers.range) return {}
  if (evaluateConditions(headers, record) !== 'passed') return {}
  const checksums = pickHeaders((part ?? record).checksums ?? {}, OBJECT_CHECKSUMS)
  const type = checksumTypeOf(record.checksums)
  return type && Object.keys(checksums).length > 0 ? { ...checksums, [TYPE_HEADER]: type } : {}
}

function findPart(context: Context, record: FileRecord): Part {
  if (context.headers.range !== undefined) {
    throw new S3Error('InvalidRequest', 'send either partNumber or Range, not both')
  }
  const number = partNumberOf(context)
  const parts = partsOf(record)
  const part = parts[number - 1]
  if (part !== undefined) return part
  throw new S3Error('InvalidPartNumber', `the last part is ${parts.length}, not ${number}`)
}

/** Omits empty parts. An object that is empty or was not uploaded in parts has one. */
function partsOf({ extents, size, uploadId, checksums, partChecksums }: FileRecord): Part[] {
  if (uploadId === undefined) return [{ number: 1, start: 0, end: size, checksums }]
  const [header] = Object.keys(checksums ?? {})
  let end = 0
  return (size === 0 ? [0] : extents.map(([, bytes]) => bytes)).map((bytes, i) => {
    const sum = partChecksums?.[i]
    end += bytes
    const own = header && sum ? { [header]: sum } : undefined
    return { number: i + 1, start: end - bytes, end, checksums: own }
  })
}

export async function getObjectAttributes(context: Context): Promise<Result> {
  const record = await findObject(context.store, context)
  const { etag, checksums, size, modified, uploadId } = record
  const ChecksumType = checksumTypeOf(checksums)
  const all: Xml = {
    ETag: etag,
    Checksum: ChecksumType && { ...checksumElements(checksums), ChecksumType },
    ObjectParts: uploadId && describeParts(context, partsOf(record)),
    StorageClass: 'STANDARD',
    ObjectSize: size
  }
  const names = (headerOf(context, ATTRIBUTES) ?? '').split(',').map((name) => name.trim())
  const unknown = names.find((name) => !Object.hasOwn(all, name))
  if (unknown !== undefined) {
    const rule = `${ATTRIBUTES} must list some of ${Object.keys(all).join(', ')}`
    throw new S3Error('InvalidArgument', `${rule}, not ${quote(unknown)}`)
  }
  const requested = Object.entries(all).filter(([name]) => names.includes(name))
  return {
    headers: { 'last-modified': new Date(modified).toUTCString() },
    xml: { GetObjectAttributesResponse: Object.fromEntries(requested) }
  }
}

function describeParts(context: Context, parts: readonly Part[]): Xml {
  const integer = (name: string) => parseInteger(name, headerOf(context, name))
  const after = integer(PART_MARKER) ?? 0
  const limit = Math.min(integer(MAX_PARTS) || PAGE_ENTRIES_MAX, PAGE_ENTRIES_MAX)
  const page = parts.slice(after, after + limit)
  return {
    PartsCount: parts.length,
    PartNumberMarker: after,
    NextPartNumberMarker: page.at(-1)?.number,
    MaxParts: limit,
    IsTruncated: after + limit < parts.length,
    Part: page.map(({ number, start, end, checksums }) => ({
      PartNumber: number,
      Size: end - start,
      ...checksumElements(checksums)
    }))
  }
}
