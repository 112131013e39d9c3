import type { FolderEntry } from '../../../layers/files/api.ts'
import { listEntries, takePage } from '../../../layers/files/listing.ts'
import { quote } from '../../http/bad-request.ts'
import { decodeBase64url } from '../../http/url-keys.ts'
import { S3Error } from '../errors.ts'
import { decodeUtf8, integerOf, pathOf, uriEncode } from '../request.ts'
import { lastModified, type Xml } from '../xml.ts'
import { checkBucket } from './buckets.ts'
import { type Context, OWNER, PAGE_ENTRIES_MAX, type Result } from './context.ts'
import { checkVersion } from './objects.ts'

export async function listObjects(context: Context): Promise<Result> {
  const { query } = context
  const marker = query.get('marker') ?? ''
  const { common, objects, next } = await listPage(context, marker, OWNER)
  // Some clients do not decode these fields, and skip objects if they send an encoded marker back.
  // So encode only what a decoder would change and what XML cannot represent.
  const encode = keyEncoder(context)
  const encodeSparingly = (text: string): string => text.replace(/[%+]|(?!\n)\p{Cc}/gu, encode)
  const ListBucketResult = {
    ...common,
    Prefix: encodeSparingly(query.get('prefix') ?? ''),
    Marker: encode(marker),
    // Without a delimiter, clients continue after the last key.
    NextMarker: next && query.get('delimiter') ? encodeSparingly(next) : undefined,
    Contents: objects
  }
  return { xml: { ListBucketResult } }
}

/** Lists each object as its only version. */
export async function listObjectVersions(context: Context): Promise<Result> {
  const encode = keyEncoder(context)
  const marker = context.query.get('key-marker') ?? ''
  const VersionIdMarker = context.query.get('version-id-marker') ?? ''
  checkVersion(VersionIdMarker)
  const { common, objects, next } = await listPage(context, marker, OWNER)
  const ListVersionsResult = {
    ...common,
    KeyMarker: encode(marker),
    VersionIdMarker,
    NextKeyMarker: next && encode(next),
    NextVersionIdMarker: next && 'null',
    Version: objects.map((object) => ({ ...object, VersionId: 'null', IsLatest: true }))
  }
  return { xml: { ListVersionsResult } }
}

export async function listObjectsV2(context: Context): Promise<Result> {
  const token = context.query.get('continuation-token') ?? undefined
  const startAfter = context.query.get('start-after') ?? undefined
  const after = token ? decodeBase64url(token) : Buffer.from(startAfter ?? '')
  if (after === undefined) throw new S3Error('InvalidArgument', 'the continuation token is invalid')
  const owner = context.query.get('fetch-owner') === 'true' ? OWNER : undefined
  const { common, objects, next, count } = await listPage(
    context,
    decodeUtf8(after, 'the continuation token'),
    owner
  )
  const ListBucketResult = {
    KeyCount: count,
    StartAfter: startAfter && keyEncoder(context)(startAfter),
    ContinuationToken: token,
    NextContinuationToken: next && Buffer.from(next).toString('base64url'),
    ...common,
    Contents: objects
  }
  return { xml: { ListBucketResult } }
}

/** Clients ask for percent-encoded keys, because XML 1.0 cannot represent all characters. */
export function keyEncoder({ query }: Context): (key: string) => string {
  const type = query.get('encoding-type')
  if (!type) return (key) => key
  if (type !== 'url')
    throw new S3Error('InvalidArgument', `encoding-type must be url, not ${quote(type)}`)
  return (key) => uriEncode(key).replaceAll('%2F', '/')
}

async function listPage(context: Context, after: string, owner: Xml | undefined) {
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
    CommonPrefixes: items
      .filter(({ kind }) => kind === 'folder')
      .map((folder) => ({ Prefix: encode(keyOf(folder)) }))
  }
  const objects = items
    .filter((entry) => entry.kind === 'file')
    .map((file) => ({
      Key: encode(keyOf(file)),
      LastModified: lastModified(file.modified),
      ETag: `"${file.etag}"`,
      Size: file.size,
      StorageClass: 'STANDARD',
      Owner: owner
    }))
  return { common, objects, next: last && keyOf(last), count: items.length }
}
