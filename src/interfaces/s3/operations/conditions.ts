import type { IncomingHttpHeaders } from 'node:http'
import { errorOf, failure } from '../../../base/protocol/errors.ts'
import type { Target } from '../../../layers/files/changes.ts'
import { quote } from '../../http/bad-request.ts'
import { writeConditionOf } from '../../http/files/conditions.ts'
import { S3Error } from '../errors.ts'
import { WRITE_CONDITIONS } from '../headers.ts'
import { parseInteger } from '../request.ts'

export const SIZE_CONDITION = 'x-amz-if-match-size'
export const TIME_CONDITION = 'x-amz-if-match-last-modified-time'
export const DELETE_CONDITIONS = [...WRITE_CONDITIONS, SIZE_CONDITION, TIME_CONDITION]

const NOTHING_TO_MATCH = failure('not_found', 'the object that If-Match names does not exist')

/**
 * The condition of a write. Unlike HTTP, S3 answers If-Match on a missing object with NoSuchKey.
 */
export function conditionOf(headers: IncomingHttpHeaders): Target['condition'] {
  const condition = deleteConditionOf(headers)
  if (condition === undefined || headers['if-match'] === undefined) return condition
  return (current) => {
    if (current === undefined) throw errorOf(NOTHING_TO_MATCH)
    return condition(current)
  }
}

/** Unlike in HTTP, a date that cannot be read is an error. */
export function deleteConditionOf(headers: IncomingHttpHeaders): Target['condition'] {
  secondsOf(headers, 'if-unmodified-since')
  const seconds = secondsOf(headers, TIME_CONDITION)
  const size = parseInteger(SIZE_CONDITION, headers[SIZE_CONDITION]?.toString())
  const standard = writeConditionOf(headers)
  if (standard === undefined && size === undefined && seconds === undefined) return undefined
  return (current) => {
    if (current === undefined) return standard?.(current) ?? true
    if (size !== undefined && size !== current.size) return false
    if (seconds !== undefined && seconds !== Math.floor(current.modified / 1_000)) return false
    return standard?.(current) ?? true
  }
}

/** The date in a header, in seconds since the epoch. Throws S3Error if it is invalid. */
export function secondsOf(headers: IncomingHttpHeaders, name: string): number | undefined {
  const text = headers[name]?.toString()
  if (!text) return undefined
  const ms = Date.parse(text)
  if (!Number.isNaN(ms)) return Math.floor(ms / 1_000)
  throw new S3Error('InvalidArgument', `${name} must be a date, not ${quote(text)}`)
}
