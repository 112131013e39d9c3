import { quote } from '../http/bad-request.ts'
import { withListingBudget } from '../http/files/transfers.ts'
import { targetOf } from '../http/output/response-output.ts'
import { notImplemented } from './errors.ts'
import { createBucket, deleteBucket, describeBucket, listBuckets } from './operations/buckets.ts'
import { type Operation, PAGE_ENTRIES_MAX } from './operations/context.ts'
import { COPY_SOURCE, copyObject, uploadPartCopy } from './operations/copy.ts'
import { listObjects, listObjectsV2 } from './operations/list-objects.ts'
import {
  abortUpload,
  completeUpload,
  createUpload,
  listParts,
  listUploads,
  uploadPart
} from './operations/multipart.ts'
import {
  checkVersion,
  deleteObject,
  deleteObjects,
  getObject,
  getObjectTagging,
  putObject
} from './operations/objects.ts'
import type { S3Request } from './request.ts'

/** COPY stands for a PUT with an `x-amz-copy-source` header. */
const ROUTES: Readonly<Record<string, Operation>> = {
  'GET /': listBuckets,
  'GET /?bucket-region': listBuckets,
  'PUT /bucket': createBucket,
  'DELETE /bucket': deleteBucket,
  'HEAD /bucket': describeBucket(),
  'GET /bucket?location': describeBucket({ LocationConstraint: '' }),
  'GET /bucket?versioning': describeBucket({ VersioningConfiguration: '' }),
  'GET /bucket': listing(listObjects),
  'GET /bucket?list-type': listing(listObjectsV2),
  'GET /bucket?uploads': listing(listUploads),
  'POST /bucket?delete': deleteObjects,
  'GET /bucket/key': getObject,
  'HEAD /bucket/key': getObject,
  'GET /bucket/key?partNumber': getObject,
  'HEAD /bucket/key?partNumber': getObject,
  'GET /bucket/key?tagging': getObjectTagging,
  'PUT /bucket/key': putObject,
  'COPY /bucket/key': copyObject,
  'DELETE /bucket/key': deleteObject,
  'POST /bucket/key?uploads': createUpload,
  'PUT /bucket/key?partNumber&uploadId': uploadPart,
  'COPY /bucket/key?partNumber&uploadId': uploadPartCopy,
  'GET /bucket/key?uploadId': listParts,
  'POST /bucket/key?uploadId': completeUpload,
  'DELETE /bucket/key?uploadId': abortUpload
}

/**
 * Query parameters that are only arguments. All other parameters select the operation, so an
 * unsupported request such as `PUT ?acl` is refused instead of overwriting the object.
 */
const ARGUMENTS = [
  /^(x-|response-|max-)|marker$/i,
  /^(prefix|delimiter|encoding-type|continuation-token|start-after|fetch-owner|versionId)$/
]

/**
 * Headers that are refused, because ignoring them would store something other than what the client
 * asked for.
 */
const UNSUPPORTED_HEADER =
  /^x-amz-(server-side-enc|(bucket-)?object-lock|grant-|tagging$|write-offset|if-)|^content-range$/

function listing(operation: Operation): Operation {
  return (context) => {
    const target = { ...targetOf(context.budget, context.response), kind: 's3' } as const
    return withListingBudget(target, PAGE_ENTRIES_MAX, () => operation(context))
  }
}

/** Finds the handler for the request. Throws S3Error if the request is not supported. */
export function operationOf({ raw, bucket, key, query, headers }: S3Request): Operation {
  for (const [name, value] of Object.entries(headers)) {
    const isPublic = name === 'x-amz-acl' && !/^(private|bucket-owner-|$)/.test(String(value))
    const isRequested = UNSUPPORTED_HEADER.test(name) && value !== '' && value !== 'false'
    if (isPublic || isRequested) throw notImplemented(`the header ${quote(name)}`)
  }
  checkVersion(query.get('versionId'))
  const method = raw.method === 'PUT' && COPY_SOURCE in headers ? 'COPY' : raw.method
  const resource = `/${bucket && 'bucket'}${key && '/key'}`
  const selectors = [...query.keys()].filter((name) => !ARGUMENTS.some((a) => a.test(name))).sort()
  const route = `${method} ${resource}${selectors.length > 0 ? '?' : ''}${selectors.join('&')}`
  const operation = ROUTES[route]
  if (operation === undefined) throw notImplemented(quote(route))
  return operation
}
