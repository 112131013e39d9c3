import { BUCKETS, fileKey } from '../../../layers/files/layout.ts'
import { listFolder, takePage } from '../../../layers/files/listing.ts'
import type { Store } from '../../../layers/files/store.ts'
import { quote } from '../../http/bad-request.ts'
import { S3Error } from '../errors.ts'
import { isBucketName } from '../host.ts'
import { hasBody, integerOf } from '../request.ts'
import { checkChildren, isoTime, readXml } from '../xml.ts'
import { type Context, OWNER, type Result } from './context.ts'

// A bucket exists if it was created or if its folder has files. So files written without S3 are
// visible, and an upload that races with the deletion of its bucket is not lost.

export async function checkBucket(store: Store, bucket: string): Promise<void> {
  if (await store.records.has(BUCKETS + bucket, store.strong)) return
  if (await hasFiles(store, bucket)) return
  const advice = 'create it, and use path-style URLs unless the nodes have --s3-domain'
  throw new S3Error('NoSuchBucket', `the bucket ${quote(bucket)} does not exist; ${advice}`)
}

export async function hasFiles({ records, strong }: Store, bucket: string): Promise<boolean> {
  const keys = records.scan({ prefix: fileKey(`${bucket}/`), limit: 1, keysOnly: true, ...strong })
  return (await takePage(keys, 0)).hasMore
}

/** Succeeds if the bucket already exists, as AWS does in us-east-1. */
export async function createBucket(context: Context): Promise<Result> {
  const { store, bucket, headers, payload, input } = context
  // An existing bucket stays valid, even if its name is no host name.
  if (!isBucketName(bucket) && !(await store.records.has(BUCKETS + bucket, store.strong))) {
    const rule = 'a host name of 3 to 63 lower-case letters, digits, dots and hyphens'
    throw new S3Error('InvalidBucketName', `a bucket name must be ${rule}, not ${quote(bucket)}`)
  }
  // Reject a body that is not a bucket configuration. An upload with the bucket in the host name
  // looks like CreateBucket, and must not be reported as successful.
  if (hasBody({ headers })) {
    const root = await readXml(input, payload.read(), 'CreateBucketConfiguration').catch(
      (error: unknown) => {
        if (!(error instanceof S3Error)) throw error
        throw new S3Error(error.code, `${error.message}; to upload an object, use path-style URLs`)
      }
    )
    checkChildren(root, ['LocationConstraint'])
  }
  await store.claim()
  const key = BUCKETS + bucket
  const ops = [{ put: key, value: store.records.runtime.now() }]
  await store.records.txn({ if: [{ key, exists: false }], ops }, store.call)
  return { headers: { location: `/${bucket}` } }
}

export async function deleteBucket({ store, bucket }: Context): Promise<Result> {
  if (await hasFiles(store, bucket)) {
    throw new S3Error('BucketNotEmpty', `the bucket ${quote(bucket)} still has objects`)
  }
  await checkBucket(store, bucket)
  await store.records.delete(BUCKETS + bucket, store.call)
  return { status: 204 }
}

export async function listBuckets(context: Context): Promise<Result> {
  const { store, query } = context
  const created = new Map<string, number>()
  for await (const { kind, name } of listFolder(store, '', {})) {
    if (kind === 'folder') created.set(name.slice(0, -1), 0)
  }
  const records = store.records.namespace<number>(BUCKETS).scan(store.strong)
  for await (const { key, value } of records) created.set(key, value)
  const [prefix, after] = [query.get('prefix') ?? '', query.get('continuation-token') ?? '']
  const names = [...created.keys()].filter((name) => name.startsWith(prefix) && name > after).sort()
  const page = names.slice(0, integerOf(context, 'max-buckets', names.length))
  const Bucket = page.map((Name) => ({ Name, CreationDate: isoTime(created.get(Name) ?? 0) }))
  const ContinuationToken = page.length < names.length ? page.at(-1) : undefined
  return {
    xml: { ListAllMyBucketsResult: { Owner: OWNER, Buckets: { Bucket }, ContinuationToken } }
  }
}

export async function headBucket({ store, bucket }: Context): Promise<Result> {
  await checkBucket(store, bucket)
  return {}
}
