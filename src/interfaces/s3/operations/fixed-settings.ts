import { type S3Code, S3Error } from '../errors.ts'
import type { Xml } from '../xml.ts'
import { checkBucket } from './buckets.ts'
import { type Operation, OWNER } from './context.ts'
import { findObject } from './objects.ts'

// Settings that cannot be changed, so that every bucket or object has the same. Tools read them
// before they copy or empty a bucket. Each is listed under its query parameter.

export const CORS_METHODS = ['GET', 'HEAD', 'PUT', 'POST', 'DELETE']
export const CORS_SECONDS = 86_400

const GRANTEE =
  'Grantee xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type="CanonicalUser"'
const PRIVATE: Xml = {
  AccessControlPolicy: {
    Owner: OWNER,
    AccessControlList: { Grant: { [GRANTEE]: OWNER, Permission: 'FULL_CONTROL' } }
  }
}

export const BUCKET_SETTINGS: Readonly<Record<string, Operation>> = {
  accelerate: ofBucket({ AccelerateConfiguration: '' }),
  acl: ofBucket(PRIVATE),
  cors: ofBucket({
    CORSConfiguration: {
      CORSRule: {
        AllowedOrigin: '*',
        AllowedMethod: CORS_METHODS,
        AllowedHeader: '*',
        ExposeHeader: '*',
        MaxAgeSeconds: CORS_SECONDS
      }
    }
  }),
  encryption: absent('ServerSideEncryptionConfigurationNotFoundError', 'encryption'),
  lifecycle: absent('NoSuchLifecycleConfiguration', 'lifecycle rules'),
  location: ofBucket({ LocationConstraint: '' }),
  logging: ofBucket({ BucketLoggingStatus: '' }),
  notification: ofBucket({ NotificationConfiguration: '' }),
  'object-lock': absent('ObjectLockConfigurationNotFoundError', 'object locks'),
  ownershipControls: ofBucket({
    OwnershipControls: { Rule: { ObjectOwnership: 'BucketOwnerEnforced' } }
  }),
  policy: absent('NoSuchBucketPolicy', 'policy'),
  policyStatus: ofBucket({ PolicyStatus: { IsPublic: false } }),
  publicAccessBlock: ofBucket({
    PublicAccessBlockConfiguration: {
      BlockPublicAcls: true,
      IgnorePublicAcls: true,
      BlockPublicPolicy: true,
      RestrictPublicBuckets: true
    }
  }),
  replication: absent('ReplicationConfigurationNotFoundError', 'replication rules'),
  requestPayment: ofBucket({ RequestPaymentConfiguration: { Payer: 'BucketOwner' } }),
  tagging: absent('NoSuchTagSet', 'tags'),
  versioning: ofBucket({ VersioningConfiguration: '' }),
  website: absent('NoSuchWebsiteConfiguration', 'website')
}

export const OBJECT_SETTINGS: Readonly<Record<string, Operation>> = {
  acl: ofObject(PRIVATE)
}

function ofBucket(xml: Xml): Operation {
  return async ({ store, bucket }) => {
    await checkBucket(store, bucket)
    return { xml }
  }
}

function absent(code: S3Code, feature: string): Operation {
  return async ({ store, bucket }) => {
    await checkBucket(store, bucket)
    throw new S3Error(code, `the bucket has no ${feature}`)
  }
}

function ofObject(xml: Xml): Operation {
  return async (context) => {
    await findObject(context.store, context)
    return { xml }
  }
}
