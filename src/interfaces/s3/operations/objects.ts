import { deleteFile, writeFile } from '../../../layers/files/changes.ts'
import type { FileRecord } from '../../../layers/files/layout.ts'
import type { Store } from '../../../layers/files/store.ts'
import { mapConcurrently } from '../../../layers/files/window.ts'
import { quote } from '../../http/bad-request.ts'
import { notImplemented, S3Error, toS3Error } from '../errors.ts'
import { type ObjectName, pathOf } from '../request.ts'
import { checkChildren, childrenOf, readXml, textOf, type Xml } from '../xml.ts'
import { attributesOf } from './attributes.ts'
import { checkBucket } from './buckets.ts'
import { conditionOf, deleteConditionOf, SIZE_CONDITION, TIME_CONDITION } from './conditions.ts'
import { type Context, PAGE_ENTRIES_MAX, type Result } from './context.ts'
import { requestedChecksum } from './object-checksums.ts'

const DELETES_IN_FLIGHT_MAX = 8
const DELETE_ELEMENTS = ['Key', 'VersionId', 'ETag', 'Size', 'LastModifiedTime']

export async function findObject(store: Store, name: ObjectName): Promise<FileRecord> {
  return (await store.file(pathOf(name))) ?? (await rejectMissing(store, name))
}

/** Rejects with NoSuchBucket or NoSuchKey. */
export async function rejectMissing(store: Store, name: ObjectName): Promise<never> {
  await checkBucket(store, name.bucket)
  throw new S3Error('NoSuchKey', `the object ${quote(name.key)} does not exist`)
}

/** Without versioning, the only version of an object is called `null`. */
export function checkVersion(version: string | null | undefined): void {
  if (version && version !== 'null') throw notImplemented('versions of objects')
}

export async function putObject(context: Context): Promise<Result> {
  const { store, payload, bucket, headers } = context
  await checkBucket(store, bucket)
  const { etag } = await writeFile(store, {
    path: pathOf(context),
    condition: conditionOf(headers),
    attributes: attributesOf(context),
    source: payload.read(requestedChecksum(context)),
    checksums: () => payload.checksums
  })
  return { headers: { etag: `"${etag}"`, ...payload.checksums } }
}

export async function deleteObject(context: Context): Promise<Result> {
  const { store, bucket, headers } = context
  const target = { path: pathOf(context), condition: deleteConditionOf(headers) }
  if (!(await deleteFile(store, target))) await checkBucket(store, bucket)
  return { status: 204 }
}

export async function deleteObjects({ store, bucket, payload, input }: Context): Promise<Result> {
  const root = await readXml(input, payload.read(), 'Delete')
  const objects = childrenOf(root, 'Object')
  if (objects.length > PAGE_ENTRIES_MAX || objects.some((object) => !textOf(object, 'Key'))) {
    throw new S3Error(
      'MalformedXML',
      `the request must list at most ${PAGE_ENTRIES_MAX} objects, each with a Key`
    )
  }
  checkChildren(root, ['Object', 'Quiet'])
  for (const object of objects) checkChildren(object, DELETE_ELEMENTS)
  await checkBucket(store, bucket)
  const outcomes = mapConcurrently(objects, DELETES_IN_FLIGHT_MAX, async (object): Promise<Xml> => {
    const key = textOf(object, 'Key') ?? ''
    try {
      checkVersion(textOf(object, 'VersionId'))
      const condition = deleteConditionOf({
        'if-match': textOf(object, 'ETag'),
        [SIZE_CONDITION]: textOf(object, 'Size'),
        [TIME_CONDITION]: textOf(object, 'LastModifiedTime')
      })
      await deleteFile(store, { path: pathOf({ bucket, key }), condition })
      return { Key: key, VersionId: textOf(object, 'VersionId') }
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
