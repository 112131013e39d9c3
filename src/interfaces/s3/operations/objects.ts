import { deleteFile, writeFile } from '../../../layers/files/changes.ts'
import type { ByteRange } from '../../../layers/files/download.ts'
import type { FileRecord } from '../../../layers/files/layout.ts'
import type { Store } from '../../../layers/files/store.ts'
import { mapConcurrently } from '../../../layers/files/window.ts'
import { quote } from '../../http/bad-request.ts'
import { writeConditionOf } from '../../http/files/conditions.ts'
import { notImplemented, S3Error, toS3Error } from '../errors.ts'
import { type ObjectName, pathOf } from '../request.ts'
import { childrenOf, readXml, textOf, type Xml } from '../xml.ts'
import { attributesOf, objectHeadersOf } from './attributes.ts'
import { checkBucket } from './buckets.ts'
import { type Context, PAGE_ENTRIES_MAX, type Result } from './context.ts'
import { partNumberOf } from './multipart.ts'

const DELETES_IN_FLIGHT_MAX = 8

export async function findObject(store: Store, name: ObjectName): Promise<FileRecord> {
  const record = await store.file(pathOf(name))
  if (record !== undefined) return record
  await checkBucket(store, name.bucket)
  throw new S3Error('NoSuchKey', `the object ${quote(name.key)} does not exist`)
}

/** Without versioning, the only version of an object is called `null`. */
export function checkVersion(version: string | null | undefined): void {
  if (version && version !== 'null') throw notImplemented('versions of objects')
}

export async function getObject(context: Context): Promise<undefined> {
  const { store, transfers, response, budget } = context
  const record = await findObject(store, context)
  const headers = objectHeadersOf(context, record)
  const range = context.query.has('partNumber') ? partRange(context, record) : undefined
  if (range !== undefined && record.uploadId !== undefined) {
    headers['x-amz-mp-parts-count'] = String(record.extents.length)
  }
  await transfers.send(response, { store, path: pathOf(context), record, range, headers, budget })
}

/**
 * The byte range of the requested part, or undefined if the object is empty. `extents` has one
 * element per non-empty part.
 */
function partRange(context: Context, { extents, size }: FileRecord): ByteRange | undefined {
  if (context.headers.range !== undefined) {
    throw new S3Error('InvalidRequest', 'send either partNumber or Range, not both')
  }
  const number = partNumberOf(context)
  const sizes = extents.length === 0 ? [size] : extents.map(([, bytes]) => bytes)
  const partSize = sizes[number - 1]
  if (partSize === undefined) {
    throw new S3Error('InvalidPartNumber', `the last part is ${sizes.length}, not ${number}`)
  }
  const start = sizes.slice(0, number - 1).reduce((sum, bytes) => sum + bytes, 0)
  return size === 0 ? undefined : { start, end: start + partSize }
}

/**
 * Always returns an empty tag set. The operation exists because S3 tools read an object's tags
 * before they copy it.
 */
export async function getObjectTagging(context: Context): Promise<Result> {
  await findObject(context.store, context)
  return { xml: { Tagging: { TagSet: '' } } }
}

export async function putObject(context: Context): Promise<Result> {
  const { store, payload, bucket, headers } = context
  await checkBucket(store, bucket)
  const { etag } = await writeFile(store, {
    path: pathOf(context),
    condition: writeConditionOf(headers),
    attributes: attributesOf(context),
    source: payload.read(),
    checksums: () => payload.checksums
  })
  return { headers: { etag: `"${etag}"`, ...payload.checksums } }
}

export async function deleteObject(context: Context): Promise<Result> {
  const { store, bucket, headers } = context
  const target = { path: pathOf(context), condition: writeConditionOf(headers) }
  if (!(await deleteFile(store, target))) await checkBucket(store, bucket)
  return { status: 204 }
}

export async function deleteObjects({ store, bucket, payload }: Context): Promise<Result> {
  const root = await readXml(payload.read(), 'Delete')
  const objects = childrenOf(root, 'Object')
  if (objects.length > PAGE_ENTRIES_MAX || objects.some((object) => !textOf(object, 'Key'))) {
    throw new S3Error(
      'MalformedXML',
      `the request must list at most ${PAGE_ENTRIES_MAX} objects, each with a Key`
    )
  }
  await checkBucket(store, bucket)
  const outcomes = mapConcurrently(objects, DELETES_IN_FLIGHT_MAX, async (object): Promise<Xml> => {
    const key = textOf(object, 'Key') ?? ''
    try {
      checkVersion(textOf(object, 'VersionId'))
      const condition = writeConditionOf({ 'if-match': textOf(object, 'ETag') })
      await deleteFile(store, { path: pathOf({ bucket, key }), condition })
      return { Key: key }
    } catch (error) {
      const failed = toS3Error(error)
      if (failed === undefined) throw error
      return { Key: key, Code: failed.code, Message: failed.message }
    }
  })
  const isQuiet = textOf(root, 'Quiet') === 'true'
  const DeleteResult = { Deleted: [] as Xml[], Error: [] as Xml[] }
  for await (const outcome of outcomes) {
    if ('Code' in outcome) DeleteResult.Error.push(outcome)
    else if (!isQuiet) DeleteResult.Deleted.push(outcome)
  }
  return { xml: { DeleteResult } }
}
