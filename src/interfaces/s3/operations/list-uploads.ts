import { compareBytes, utf8 } from '../../../base/protocol/bytes.ts'
import { folderOf } from '../../../layers/files/listing.ts'
import { scanMarks } from '../../../layers/files/marks.ts'
import { pathOf } from '../request.ts'
import { isoTime } from '../xml.ts'
import { checkBucket } from './buckets.ts'
import type { Context, Result } from './context.ts'
import { keyEncoder } from './list-objects.ts'
import { OWNERSHIP, pageSizeOf } from './multipart.ts'

interface UploadQuery {
  readonly prefix: string
  readonly delimiter: string
  readonly afterKey: string
  /** If this is not empty, the later uploads of `afterKey` are listed too. */
  readonly afterId: string
}

type Entry =
  | { readonly kind: 'upload'; readonly key: string; readonly id: string; readonly started: number }
  | { readonly kind: 'folder'; readonly key: string }

export async function listUploads(context: Context): Promise<Result> {
  const { store, bucket, query } = context
  await checkBucket(store, bucket)
  const [prefix, delimiter] = [query.get('prefix') ?? '', query.get('delimiter') ?? '']
  const [afterKey, afterId] = [query.get('key-marker') ?? '', query.get('upload-id-marker') ?? '']
  const limit = pageSizeOf(context, 'max-uploads')
  const encode = keyEncoder(context)
  const entries = await findEntries(context, { prefix, delimiter, afterKey, afterId })
  const page = entries.slice(0, limit)
  const last = entries.length > limit ? page.at(-1) : undefined
  const ListMultipartUploadsResult = {
    Bucket: bucket,
    Prefix: encode(prefix),
    Delimiter: encode(delimiter) || undefined,
    KeyMarker: encode(afterKey),
    UploadIdMarker: afterId,
    EncodingType: query.get('encoding-type') ?? undefined,
    MaxUploads: limit,
    IsTruncated: last !== undefined,
    NextKeyMarker: last && encode(last.key),
    NextUploadIdMarker: last && (last.kind === 'upload' ? last.id : ''),
    Upload: page
      .filter((entry) => entry.kind === 'upload')
      .map(({ key, id, started }) => ({
        Key: encode(key),
        UploadId: id,
        Initiated: isoTime(started),
        ...OWNERSHIP
      })),
    CommonPrefixes: page
      .filter(({ kind }) => kind === 'folder')
      .map(({ key }) => ({ Prefix: encode(key) }))
  }
  return { xml: { ListMultipartUploadsResult } }
}

/** Returns the open uploads and their folders after the markers, ordered by key and then by id. */
async function findEntries({ store, bucket }: Context, query: UploadQuery): Promise<Entry[]> {
  const prefix = pathOf({ bucket, key: query.prefix })
  const entries: Entry[] = []
  const folders = new Set<string>()
  for await (const { id, mark } of scanMarks(store)) {
    if (!mark.isOpen || !mark.multipart?.path.startsWith(prefix)) continue
    const key = mark.multipart.path.slice(bucket.length + 1)
    const folder = folderOf(key, query)
    if (folder !== undefined) folders.add(folder)
    else entries.push({ kind: 'upload', key, id, started: mark.multipart.started })
  }
  for (const key of folders) entries.push({ kind: 'folder', key })
  // The marks arrive in the order of their ids, which the stable sort keeps.
  return entries.filter((entry) => isAfter(entry, query)).sort((a, b) => compareKeys(a.key, b.key))
}

function isAfter(entry: Entry, { afterKey, afterId }: UploadQuery): boolean {
  if (entry.key !== afterKey) return compareKeys(entry.key, afterKey) > 0
  return entry.kind === 'upload' && afterId !== '' && entry.id > afterId
}

const compareKeys = (a: string, b: string): number => compareBytes(utf8(a), utf8(b))
