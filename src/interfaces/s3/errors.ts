import { type Code, KeyMeshError } from '../../base/protocol/errors.ts'
import { UnsatisfiableRangeError } from '../../layers/files/download.ts'
import { UnknownUploadError } from '../../layers/files/multipart.ts'

const STATUSES = {
  AuthorizationHeaderMalformed: 400,
  BadDigest: 400,
  EntityTooLarge: 400,
  EntityTooSmall: 400,
  IncompleteBody: 400,
  InvalidArgument: 400,
  InvalidBucketName: 400,
  InvalidDigest: 400,
  InvalidPart: 400,
  InvalidPartOrder: 400,
  InvalidPolicyDocument: 400,
  InvalidRequest: 400,
  InvalidTag: 400,
  InvalidURI: 400,
  KeyTooLongError: 400,
  MalformedPOSTRequest: 400,
  MalformedXML: 400,
  MaxMessageLengthExceeded: 400,
  MaxPostPreDataLengthExceededError: 400,
  XAmzContentSHA256Mismatch: 400,
  AccessDenied: 403,
  InvalidAccessKeyId: 403,
  RequestTimeTooSkewed: 403,
  SignatureDoesNotMatch: 403,
  NoSuchBucket: 404,
  NoSuchBucketPolicy: 404,
  NoSuchKey: 404,
  NoSuchLifecycleConfiguration: 404,
  NoSuchTagSet: 404,
  NoSuchUpload: 404,
  NoSuchWebsiteConfiguration: 404,
  ObjectLockConfigurationNotFoundError: 404,
  ReplicationConfigurationNotFoundError: 404,
  ServerSideEncryptionConfigurationNotFoundError: 404,
  BucketNotEmpty: 409,
  PreconditionFailed: 412,
  InvalidPartNumber: 416,
  InvalidRange: 416,
  InternalError: 500,
  NotImplemented: 501,
  ServiceUnavailable: 503,
  SlowDown: 503
} as const

export type S3Code = keyof typeof STATUSES

/** All other codes become ServiceUnavailable, which clients retry. */
const S3_CODES: Readonly<Partial<Record<Code, S3Code>>> = {
  invalid_argument: 'InvalidArgument',
  too_large: 'InvalidArgument',
  unauthenticated: 'AccessDenied',
  forbidden: 'AccessDenied',
  not_found: 'NoSuchKey',
  conflict: 'PreconditionFailed',
  overloaded: 'SlowDown',
  contention: 'SlowDown',
  undecodable: 'InternalError',
  internal: 'InternalError'
}

export class S3Error extends Error {
  override readonly name = 'S3Error'
  readonly code: S3Code
  readonly status: number

  constructor(code: S3Code, message: string) {
    super(message)
    this.code = code
    this.status = STATUSES[code]
  }
}

/** Returns undefined for an unexpected error, which indicates a bug. */
export function toS3Error(error: unknown): S3Error | undefined {
  if (error instanceof S3Error) return error
  if (!(error instanceof KeyMeshError)) return undefined
  const { code, message } = error
  if (error instanceof UnknownUploadError) return new S3Error('NoSuchUpload', message)
  if (error instanceof UnsatisfiableRangeError) return new S3Error('InvalidRange', message)
  return new S3Error(S3_CODES[code as Code] ?? 'ServiceUnavailable', message)
}

export const notImplemented = (feature: string): S3Error =>
  new S3Error('NotImplemented', `KeyMesh does not support ${feature}`)

export const noEncryption = (): S3Error =>
  notImplemented(
    'server-side encryption; turn it off in the client, and either encrypt the disks of the ' +
      'nodes or encrypt objects before the upload'
  )
