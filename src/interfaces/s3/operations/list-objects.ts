import type { FolderEntry } from '../../../layers/files/api.ts'
import { listEntries, takePage } from '../../../layers/files/listing.ts'
import { decodeBase64url } from '../../http/url-keys.ts'
import { S3Error } from '../errors.ts'
import { integerOf, pathOf, uriEncode } from '../request.ts'
import { isoTime, type Xml } from '../xml.ts'
import { checkBucket } from './buckets.ts'
import { type Context, OWNER, PAGE_ENTRIES_MAX, type Result } from './context.ts'

export async function listObjects(context: Context): Promise<Result> {
  const encode = keyEncoder(context)
  const marker = context.query.get('marker') ?? ''
  const { common, next } = await listPage(context, marker)
  const markers = { Marker: encode(marker), NextMarker: next && encode(next) }
  return { xml: { ListBucketResult: { ...markers, ...common } } }
}

export async function listObjectsV2(context: Context): Promise<Result> {
  const token = context.query.get('continuation-token') ?? undefined
  const startAfter = context.query.get('start-after') ?? undefined
  const after = token ? decodeBase64url(token) : Buffer.from(startAfter ?? '')
  if (after === undefined) throw new S3Error('InvalidArgument', 'the continuation token is invalid')
  const { common, next, count } = await listPage(context, Buffer.from(after).toString())
  const ListBucketResult = {
    KeyCount: count,
    StartAfter: startAfter && keyEncoder(context)(startAfter),
    ContinuationToken: token,
    NextContinuationToken: next && Buffer.from(next).toString('base64url'),
    ...common
  }
  return { xml: { ListBucketResult } }
}

/** Clients ask for percent-encoded keys, because XML 1.0 cannot represent all characters. */
export function keyEncoder({ query }: Context): (key: string) => string {
  if (query.get('encoding-type') !== 'url') return (key) => key
  return (key) => uriEncode(key).replaceAll('%2F', '/')
}

async function listPage(context: Context, after: string) {
  const { store, bucket, query } = context
  const [prefix, delimiter] = [query.get('prefix') ?? '', query.get('delimiter') ?? '']
  const limit = Math.min(integerOf(context, 'max-keys', PAGE_ENTRIES_MAX), PAGE_ENTRIES_MAX)
  const inBucket = (key: string): string => pathOf({ bucket, key })
  const range = { prefix: inBucket(prefix), delimiter, after: inBucket(after) }
  const { items, hasMore } = await takePage(listEntries(store, range), limit)
  if (items.length === 0) await checkBucket(store, bucket)
  const encode = keyEncoder(context)
  const keyOf = ({ path }: FolderEntry): string => path.slice(bucket.length + 1)
  const last = hasMore ? items.at(-1) : undefined
  const common: Xml = {
    Name: bucket,
    Prefix: encode(prefix),
    Delimiter: encode(delimiter) || undefined,
    MaxKeys: limit,
    EncodingType: query.get('encoding-type') ?? undefined,
    IsTruncated: last !== undefined,
    Contents: items
      .filter((entry) => entry.kind === 'file')
      .map((file) => ({
        Key: encode(keyOf(file)),
        LastModified: isoTime(file.modified),
        ETag: `"${file.etag}"`,
        Size: file.size,
        StorageClass: 'STANDARD',
        Owner: query.get('fetch-owner') === 'true' ? OWNER : undefined
      })),
    CommonPrefixes: items
      .filter(({ kind }) => kind === 'folder')
      .map((folder) => ({ Prefix: encode(keyOf(folder)) }))
  }
  return { common, next: last && keyOf(last), count: items.length }
}
