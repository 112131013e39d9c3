import { lookup } from 'mrmime'
import { errorOf, failure, invalid } from '../../base/protocol/errors.ts'
import { describeValue } from '../../client/codecs/codecs.ts'
import type { WriteFileOptions } from './api.ts'
import type { Target } from './changes.ts'
import type { Attributes } from './layout.ts'

export const PATH_BYTES_MAX = 2_048
const METADATA_BYTES_MAX = 8 * 1024
/** Metadata names and media types must be valid in HTTP headers (RFC 9110, 5.6.2). */
const HEADER_NAME = /^[a-z0-9!#$%&'*+.^_`|~-]+$/
const TYPE = /^[\x20-\x7e]{1,256}$/

// These functions throw invalid_argument or too_large.

/** Returns the path without a leading `/` or `./`. The result is empty for the root. */
function checkName(path: unknown): string {
  if (typeof path !== 'string') throw invalid(`a path must be a string, not ${describeValue(path)}`)
  if (!path.isWellFormed()) throw invalid('the path is not valid Unicode (unpaired surrogate)')
  checkSize('the path', path, PATH_BYTES_MAX)
  return path.replace(/^(\.?\/)+|^\.$/, '')
}

export function checkPath(path: unknown): string {
  const name = checkName(path)
  if (name === '') throw invalid('the path is empty; name a file, such as photos/cat.jpg')
  return name
}

/**
 * Like `checkPath`, but also rejects empty, `.` and `..` segments, which browsers and file systems
 * would normalize away.
 */
export function checkNewPath(path: unknown): string {
  const name = checkPath(path)
  const quoted = JSON.stringify(name)
  if (name.endsWith('/')) throw invalid(`the path ${quoted} is a folder; add the name of the file`)
  if (name.split('/').some((segment) => /^\.{0,2}$/.test(segment))) {
    throw invalid(
      `the path ${quoted} has a segment that is empty, "." or ".."; remove that segment`
    )
  }
  return name
}

/** Returns the folder's path prefix: empty for the root, and otherwise ending in `/`. */
export function checkFolder(folder: unknown): string {
  const name = checkName(folder)
  return name === '' || name.endsWith('/') ? name : `${name}/`
}

export function checkAttributes(
  path: string,
  { type, metadata }: { readonly type?: unknown; readonly metadata?: unknown }
): Attributes {
  const chosen = type === undefined || type === '' ? typeOfPath(path) : type
  if (typeof chosen !== 'string' || !TYPE.test(chosen)) {
    throw invalid(
      'the type must be a media type such as image/jpeg, with at most 256 printable ASCII ' +
        'characters'
    )
  }
  return { type: chosen, metadata: metadata === undefined ? undefined : checkMetadata(metadata) }
}

function typeOfPath(path: string): string {
  // `lookup` indexes a plain object, so it returns a function for the extension `.constructor`.
  const type: unknown = path.includes('.') && lookup(path)
  if (typeof type !== 'string') return 'application/octet-stream'
  return type.startsWith('text/') ? `${type}; charset=utf-8` : type
}

function checkMetadata(metadata: unknown): Record<string, string> {
  if (typeof metadata !== 'object' || metadata === null || Symbol.iterator in metadata) {
    throw invalid(`metadata must be an object of strings, not ${describeValue(metadata)}`)
  }
  const fields = Object.entries(metadata)
  for (const [name, value] of fields) {
    const field = `the metadata field ${JSON.stringify(name)}`
    if (!HEADER_NAME.test(name)) {
      throw invalid(`${field} must be named like a lower-case HTTP header, such as "taken-by"`)
    }
    if (typeof value !== 'string') {
      throw invalid(`${field} must be a string, not ${describeValue(value)}`)
    }
  }
  checkSize('the metadata', fields.flat().join(''), METADATA_BYTES_MAX)
  return Object.fromEntries(fields)
}

export function conditionOf(options: WriteFileOptions): Target['condition'] {
  const { ifMatch, ifNoneMatch } = options
  if ('ifMatch' in options && typeof ifMatch !== 'string') {
    throw invalid(`ifMatch must be the etag of a file, not ${describeValue(ifMatch)}`)
  }
  if ('ifNoneMatch' in options) {
    if (ifNoneMatch === '*' && ifMatch === undefined) return (current) => current === undefined
    throw invalid('ifNoneMatch must be "*", and cannot be combined with ifMatch')
  }
  if (ifMatch === undefined) return undefined
  return (current) =>
    current !== undefined && ['*', current.etag, `"${current.etag}"`].includes(ifMatch)
}

function checkSize(name: string, text: string, bytesMax: number): void {
  const size = Buffer.byteLength(text)
  if (size <= bytesMax) return
  throw errorOf(failure('too_large', `${name} has ${size} bytes; the maximum is ${bytesMax}`))
}
