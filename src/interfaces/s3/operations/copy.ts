import type { ServerResponse } from 'node:http'
import { writeFile } from '../../../layers/files/changes.ts'
import { type ByteRange, download, openVersion } from '../../../layers/files/download.ts'
import { CHUNK_BYTES, type FileRecord } from '../../../layers/files/layout.ts'
import { quote } from '../../http/bad-request.ts'
import { evaluateConditions } from '../../http/files/conditions.ts'
import { withChecksum } from '../checksums.ts'
import { S3Error } from '../errors.ts'
import { CONDITIONS } from '../headers.ts'
import { headerOf, headerTextOf, parseObjectName, pathOf } from '../request.ts'
import { lastModified, XML_DECLARATION, type Xml } from '../xml.ts'
import { metadataOf, tagsOf } from './attributes.ts'
import { checkBucket } from './buckets.ts'
import { conditionOf, secondsOf } from './conditions.ts'
import type { Context, Result } from './context.ts'
import { partNumberOf, uploadOf } from './multipart.ts'
import { checksumElements, requestedChecksum } from './object-checksums.ts'
import { checkVersion, findObject } from './objects.ts'

// A copy writes new chunks, because two files cannot share chunks.

export const COPY_SOURCE = 'x-amz-copy-source'
const KEEP_ALIVE_MS = 10_000
/** A copy reads four chunks ahead, writes two, and has one of each in between. */
const BUFFER_BYTES = 8 * CHUNK_BYTES

export async function copyObject(context: Context): Promise<Result> {
  const { store, response } = context
  await checkBucket(store, context.bucket)
  const { path, record } = await findSource(context)
  if (path === pathOf(context) && !asksForChange(context)) {
    const advice = 'set x-amz-metadata-directive to REPLACE'
    throw new S3Error('InvalidRequest', `this copy onto its source changes nothing; ${advice}`)
  }
  const { type, metadata, headers, tags, size } = record
  const source = download(store, openVersion(store, path, record), { start: 0, end: size })
  // The copy's checksum is recomputed, because a multipart source's checksum may depend on how it
  // was split into parts.
  const checksum = requestedChecksum(context) ?? Object.keys(record.checksums ?? {})[0]
  const file = {
    path: pathOf(context),
    condition: conditionOf(context.headers),
    attributes: {
      ...(replaces(context, 'metadata') ? metadataOf(context) : { type, metadata, headers }),
      tags: replaces(context, 'tagging') ? tagsOf(context) : tags
    },
    ...withChecksum(source, checksum)
  }
  const copying = runCopy(context, size, () => writeFile(store, file))
  return { xml: { CopyObjectResult: await awaitCopy(response, copying) } }
}

const asksForChange = (context: Context): boolean =>
  replaces(context, 'metadata') ||
  replaces(context, 'tagging') ||
  requestedChecksum(context) !== undefined ||
  Boolean(headerOf(context, 'x-amz-storage-class'))

function replaces(context: Context, subject: 'metadata' | 'tagging'): boolean {
  const name = `x-amz-${subject}-directive`
  const directive = headerOf(context, name) || 'COPY'
  if (directive === 'COPY' || directive === 'REPLACE') return directive === 'REPLACE'
  throw new S3Error('InvalidArgument', `${name} must be COPY or REPLACE, not ${quote(directive)}`)
}

export async function uploadPartCopy(context: Context): Promise<Result> {
  const { store, response } = context
  const { path, record } = await findSource(context)
  const range = sourceRange(context, record.size)
  const source = download(store, openVersion(store, path, record), range)
  const copying = runCopy(context, range.end - range.start, () =>
    uploadOf(context).writePart(partNumberOf(context), ({ checksum }) =>
      withChecksum(source, checksum?.header)
    )
  )
  return { xml: { CopyPartResult: await awaitCopy(response, copying) } }
}

/** Reserves all buffers at once. Copies that waited for each chunk as well could deadlock. */
function runCopy<T>(context: Context, size: number, copy: () => Promise<T>): Promise<T> {
  const { transfers, input, store } = context
  store.reserveMemory = undefined
  return transfers.run(size, async () => {
    const release = await input.reserveBuffer(Math.min(2 * size, BUFFER_BYTES))
    return await copy().finally(release)
  })
}

async function findSource(context: Context) {
  const [encoded = '', version] = headerTextOf(context, COPY_SOURCE).split('?versionId=')
  checkVersion(version)
  const name = parseObjectName(encoded)
  if (name.key === '') throw new S3Error('InvalidArgument', `${COPY_SOURCE} must be BUCKET/KEY`)
  const record = await findObject(context.store, name)
  for (const state of ['modified', 'unmodified'])
    secondsOf(context.headers, `${COPY_SOURCE}-if-${state}-since`)
  const conditions = CONDITIONS.map((key) => [key, headerOf(context, `${COPY_SOURCE}-${key}`)])
  if (evaluateConditions(Object.fromEntries(conditions), record) !== 'passed') {
    const message = `the condition failed: the source has the ETag ${record.etag}`
    throw new S3Error('PreconditionFailed', message)
  }
  return { path: pathOf(name), record }
}

function sourceRange(context: Context, size: number): ByteRange {
  const text = headerOf(context, `${COPY_SOURCE}-range`)
  if (text === undefined) return { start: 0, end: size }
  const [, first, last] = /^bytes=(\d+)-(\d+)$/.exec(text) ?? []
  const range = { start: Number(first), end: Number(last) + 1 }
  if (range.start < range.end && range.end <= size) return range
  const message = `${COPY_SOURCE}-range must be bytes=FIRST-LAST within the source's ${size} bytes`
  throw new S3Error(range.start < range.end ? 'InvalidRange' : 'InvalidArgument', message)
}

/**
 * Sends spaces during a long copy to keep the connection alive, as S3 does. Once that has begun,
 * even an error has the status 200.
 */
async function awaitCopy(
  response: ServerResponse,
  copying: Promise<Pick<FileRecord, 'etag' | 'modified' | 'checksums'>>
): Promise<Xml> {
  const timer = setInterval(() => {
    if (response.headersSent) response.write(' ')
    else response.writeHead(200, { 'content-type': 'application/xml' }).write(XML_DECLARATION)
  }, KEEP_ALIVE_MS).unref()
  const { etag, modified, checksums } = await copying.finally(() => clearInterval(timer))
  return { ETag: `"${etag}"`, LastModified: lastModified(modified), ...checksumElements(checksums) }
}
