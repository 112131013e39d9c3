import { quote } from '../http/bad-request.ts'
import { withListingBudget } from '../http/files/transfers.ts'
import { targetOf } from '../http/output/response-output.ts'
import { OBJECT_CHECKSUMS } from './checksums.ts'
import { noEncryption, notImplemented } from './errors.ts'
import { BODY_CHECKSUMS, CONDITIONS, checkHeaders, WRITE_CONDITIONS } from './headers.ts'
import { createBucket, deleteBucket, headBucket, listBuckets } from './operations/buckets.ts'
import { DELETE_CONDITIONS } from './operations/conditions.ts'
import { type Operation, PAGE_ENTRIES_MAX } from './operations/context.ts'
import { COPY_SOURCE, copyObject, uploadPartCopy } from './operations/copy.ts'
import { BUCKET_SETTINGS, OBJECT_SETTINGS } from './operations/fixed-settings.ts'
import { listObjects, listObjectsV2, listObjectVersions } from './operations/list-objects.ts'
import { listUploads } from './operations/list-uploads.ts'
import {
  abortUpload,
  completeUpload,
  createUpload,
  listParts,
  uploadPart
} from './operations/multipart.ts'
import { checkVersion, deleteObject, deleteObjects, putObject } from './operations/objects.ts'
import { postObject } from './operations/post-object.ts'
import { ATTRIBUTE_HEADERS, getObject, getObjectAttributes } from './operations/read-object.ts'
import { deleteTagging, getTagging, putTagging } from './operations/tagging.ts'
import type { S3Request } from './request.ts'
import { subresourcesOf } from './subresources.ts'
import { TAGGING } from './tags.ts'

/** An operation, and the conditions and `x-amz-` headers that it understands. */
type Route = readonly [Operation, ...headers: string[]]

const READ: Route = [getObject, ...CONDITIONS, 'if-range']
const SOURCE = [COPY_SOURCE, ...CONDITIONS.map((name) => `${COPY_SOURCE}-${name}`)]

/** COPY stands for a PUT with an `x-amz-copy-source` header. */
const ROUTES: Readonly<Record<string, Route>> = {
  'GET /': [listBuckets],
  'PUT /bucket': [createBucket, ...BODY_CHECKSUMS],
  'DELETE /bucket': [deleteBucket],
  'HEAD /bucket': [headBucket],
  ...settingRoutes('/bucket', BUCKET_SETTINGS),
  'GET /bucket': [listing(listObjects)],
  'GET /bucket?list-type': [listing(listObjectsV2)],
  'GET /bucket?versions': [listing(listObjectVersions)],
  'GET /bucket?uploads': [listing(listUploads)],
  'POST /bucket': [postObject],
  'POST /bucket?delete': [deleteObjects, ...BODY_CHECKSUMS],
  'GET /bucket/key': READ,
  'HEAD /bucket/key': READ,
  'GET /bucket/key?partNumber': READ,
  'HEAD /bucket/key?partNumber': READ,
  'GET /bucket/key?attributes': [getObjectAttributes, ...ATTRIBUTE_HEADERS],
  ...settingRoutes('/bucket/key', OBJECT_SETTINGS),
  'GET /bucket/key?tagging': [getTagging],
  'PUT /bucket/key?tagging': [putTagging, ...BODY_CHECKSUMS],
  'DELETE /bucket/key?tagging': [deleteTagging],
  'PUT /bucket/key': [putObject, TAGGING, ...WRITE_CONDITIONS, ...BODY_CHECKSUMS],
  'COPY /bucket/key': [copyObject, TAGGING, ...WRITE_CONDITIONS, ...SOURCE],
  'DELETE /bucket/key': [deleteObject, ...DELETE_CONDITIONS],
  'POST /bucket/key?uploads': [createUpload, TAGGING],
  'PUT /bucket/key?partNumber&uploadId': [uploadPart, ...BODY_CHECKSUMS],
  'COPY /bucket/key?partNumber&uploadId': [uploadPartCopy, ...SOURCE, `${COPY_SOURCE}-range`],
  'GET /bucket/key?uploadId': [listParts],
  'POST /bucket/key?uploadId': [
    completeUpload,
    ...WRITE_CONDITIONS,
    ...OBJECT_CHECKSUMS,
    'x-amz-mp-object-size'
  ],
  'DELETE /bucket/key?uploadId': [abortUpload]
}

function settingRoutes(resource: string, settings: Readonly<Record<string, Operation>>) {
  return Object.fromEntries(
    Object.entries(settings).map(([name, read]): [string, Route] => [
      `GET ${resource}?${name}`,
      [read]
    ])
  )
}

function listing(operation: Operation): Operation {
  return (context) => {
    const target = { ...targetOf(context.budget, context.response), kind: 's3' } as const
    return withListingBudget(target, PAGE_ENTRIES_MAX, () => operation(context))
  }
}

/** Finds the handler for the request. Throws S3Error if the request is not supported. */
export function operationOf({ raw, bucket, key, query, headers }: S3Request): Operation {
  checkVersion(query.get('versionId'))
  const method = raw.method === 'PUT' && COPY_SOURCE in headers ? 'COPY' : raw.method
  const resource = `/${bucket && 'bucket'}${key && '/key'}`
  const selectors = subresourcesOf(method, query)
  const route = `${method} ${resource}${selectors.length > 0 ? '?' : ''}${selectors.join('&')}`
  const [operation, ...understood] = ROUTES[route] ?? []
  if (operation === undefined) {
    throw selectors.includes('encryption') ? noEncryption() : notImplemented(quote(route))
  }
  checkHeaders(headers, understood)
  return operation
}
