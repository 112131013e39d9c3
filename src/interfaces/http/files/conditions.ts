import type { IncomingHttpHeaders } from 'node:http'
import type { Target } from '../../../layers/files/changes.ts'
import type { ByteRange } from '../../../layers/files/download.ts'
import type { FileRecord } from '../../../layers/files/layout.ts'

type Version = Pick<FileRecord, 'etag' | 'modified' | 'size'>

/** Evaluates the conditions of a request in the order of RFC 9110, 13.2.2. */
export function evaluateConditions(
  headers: IncomingHttpHeaders,
  file: Version | undefined
): 'passed' | 'failed' | 'not-modified' {
  const { 'if-match': match, 'if-none-match': noneMatch } = headers
  if (file === undefined) return match === undefined ? 'passed' : 'failed'
  // HTTP dates have whole seconds. An absent or invalid date is NaN, and so has no effect.
  const modified = file.modified - (file.modified % 1_000)
  const hasChanged =
    match === undefined
      ? modified > Date.parse(headers['if-unmodified-since'] ?? '')
      : !includesTag(match, file.etag)
  if (hasChanged) return 'failed'
  const isKnown =
    noneMatch === undefined
      ? modified <= Date.parse(headers['if-modified-since'] ?? '')
      : includesTag(noneMatch.replaceAll('W/', ''), file.etag)
  return isKnown ? 'not-modified' : 'passed'
}

export function writeConditionOf(headers: IncomingHttpHeaders): Target['condition'] {
  const names = ['if-match', 'if-none-match', 'if-unmodified-since']
  if (names.every((name) => headers[name] === undefined)) return undefined
  const conditions = { ...headers, 'if-modified-since': undefined }
  return (current) => evaluateConditions(conditions, current) === 'passed'
}

/** Also accepts a tag without its quotes, as S3 does. */
function includesTag(list: string, etag: string): boolean {
  return list.split(',').some((tag) => ['*', etag, `"${etag}"`].includes(tag.trim()))
}

/**
 * Parses the Range header. Returns undefined if the whole file should be sent. A request for
 * several ranges gets the whole file.
 */
export function rangeOf(
  { range = '', 'if-range': ifRange }: IncomingHttpHeaders,
  { size, etag, modified }: Version
): ByteRange | 'unsatisfiable' | undefined {
  const [, first = '', last = ''] = /^bytes= *(\d*)-(\d*)$/i.exec(range) ?? []
  if (first === '' && last === '') return undefined
  const validators = [`"${etag}"`, new Date(modified).toUTCString()]
  if (ifRange !== undefined && !validators.includes(String(ifRange))) return undefined
  const isBounded = first !== '' && last !== ''
  if (isBounded && Number(last) < Number(first)) return undefined
  const start = first === '' ? Math.max(0, size - Number(last)) : Number(first)
  const end = isBounded ? Math.min(size, Number(last) + 1) : size
  return start < end ? { start, end } : 'unsatisfiable'
}
