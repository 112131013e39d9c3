import { parseDuration } from '../../base/platform/units.ts'
import { utf8Text } from '../../base/protocol/bytes.ts'
import { type Corrected, dateOf } from '../../base/protocol/history/dates.ts'
import { CONTENT_ENCODING_PATTERN } from '../../base/protocol/keys/attributes.ts'
import { KEY_BYTES_MAX, TTL_MS_MAX, VALUE_BYTES_MAX } from '../../base/protocol/limits.ts'
import type { ScanEntry } from '../../base/protocol/reads/scan.ts'

// The fields of a key in the files of `export` and `import`: JSON properties or CSV columns.

export const EXPORTED_FIELDS = [
  'key',
  'value',
  'expiresAt',
  'keyBase64',
  'valueBase64',
  'contentEncoding',
  'type',
  'append'
] as const
const FIELDS = [...EXPORTED_FIELDS, 'ttl'] as const
/** `Expires At` and `expires_at` both mean `expiresAt`. */
const normalize = (name: string): string => name.toLowerCase().replace(/[\s_-]/g, '')
const FIELDS_BY_NAME = new Map(FIELDS.map((name) => [normalize(name), name]))
export const fieldNamed = (given: string) =>
  FIELDS.find((name) => name === given) ?? FIELDS_BY_NAME.get(normalize(given))
/**
 * Unknown fields that match this pattern are rejected. Ignoring them could store a wrong value or
 * lose an expiry.
 */
const MISNAMED = /expir|^ttl|base64|encoding/i
const TYPES = ['counter', 'string', 'list', 'set', 'hash', 'zset', 'stream'] as const

export type Fields = { [Name in (typeof FIELDS)[number]]?: string | undefined }
/** A parsed JSON object or CSV row, before its field names are checked. */
export type Row = Readonly<Record<string, unknown>>

/** Its bytes may be views of a shared pool, so copy those that are kept for long. */
export interface KeyRecord {
  readonly key: Uint8Array
  readonly value: Uint8Array
  readonly expiresAt: number | undefined
  readonly contentEncoding: string | undefined
  /** Undefined for a plain value. The value of a Redis collection is JSON. */
  readonly type: (typeof TYPES)[number] | undefined
  /** Whether the value continues the Redis value of an earlier line. */
  readonly appends: boolean
  /** The value, if the row gives it as a string or a CSV cell, and not as a counter or encoded. */
  readonly text: string | undefined
  /** Whether the row has the columns of an exported CSV file, whose cells are the stored bytes. */
  readonly mayBeExported: boolean
}

const CONTENT_ENCODING = new RegExp(CONTENT_ENCODING_PATTERN, 'u')
/** Requires a UTC offset, so that the result does not depend on the machine's time zone. */
const RFC_3339 = /^\d{4}-\d\d-\d\d[T ]\d\d:\d\d(:\d\d(\.\d+)?)?(Z|[+-]\d\d:?\d\d)$/i
const QUOTED_LENGTH_MAX = 60
/** Matches characters that an editor could damage, or a terminal could interpret. */
export const CONTROLS = /[^\P{Cc}\t\r\n]/gu
export const OBJECT_ADVICE = 'If the file is one object of keys and values, use --format object'
export const ROW_ADVICE = `to store whole rows, name the key field with --key FIELD. ${OBJECT_ADVICE}`

export class InvalidRecord extends Error {
  override readonly name = 'InvalidRecord'
}

export function refuse(reason: string): never {
  throw new InvalidRecord(reason)
}

export const quote = (text: string): string => JSON.stringify(text.slice(0, QUOTED_LENGTH_MAX))

export function fieldsOf(
  { key, value, expiresAt, attributes }: ScanEntry,
  map?: Corrected
): Fields {
  return {
    ...bytesField('key', key),
    ...bytesField('value', value),
    expiresAt: expiresAt === undefined ? undefined : new Date(dateOf(map, expiresAt)).toISOString(),
    contentEncoding: attributes?.contentEncoding,
    type: attributes?.isCounter && 'counter'
  }
}

function bytesField(name: 'key' | 'value', bytes: Uint8Array): Fields {
  const text = utf8Text(bytes)
  if (text !== undefined && !text.match(CONTROLS)) return { [name]: text }
  return { [`${name}Base64`]: Buffer.from(bytes).toString('base64') }
}

/** With `keyField`, that field is the key and the whole row is the value. Throws InvalidRecord. */
export function recordOf(row: Row, keyField: string | undefined, now: number): KeyRecord {
  const fields = keyField === undefined ? knownFields(row) : wholeRow(row, keyField)
  const [key, value] = [checkSize('key', bytesOf(fields, 'key')), bytesOf(fields, 'value')]
  const contentEncoding = fields.contentEncoding || undefined
  if (contentEncoding !== undefined && !CONTENT_ENCODING.test(contentEncoding)) {
    refuse(`contentEncoding must be a name such as gzip, not ${quote(contentEncoding)}`)
  }
  const type = TYPES.find((name) => name === fields.type?.trim().toLowerCase())
  if (fields.type && type === undefined) {
    refuse(`type must be empty or one of ${TYPES.join(', ')}, not ${quote(fields.type)}`)
  }
  const appends = fields.append?.toLowerCase() === 'true'
  const count = Number(fields.value)
  if (type === 'counter' && !(Number.isSafeInteger(count) && String(count) === fields.value)) {
    refuse(`the value of a counter must be a safe integer, not ${quote(fields.value ?? '')}`)
  }
  const isPlain =
    keyField === undefined && type !== 'counter' && !contentEncoding && !fields.valueBase64
  const text = isPlain && hasTextValue(row) ? fields.value : undefined
  const expiresAt = expiryOf(fields, now)
  const mayBeExported = fields.valueBase64 !== undefined
  return { key, value, expiresAt, contentEncoding, type, appends, text, mayBeExported }
}

const hasTextValue = (row: Row): boolean =>
  Object.entries(row).some(
    ([name, cell]) => typeof cell === 'string' && fieldNamed(name) === 'value'
  )

export function checkSize(name: 'key' | 'value', bytes: Uint8Array): Uint8Array {
  const max = name === 'key' ? KEY_BYTES_MAX : VALUE_BYTES_MAX
  if (bytes.length > max) refuse(`the ${name} has ${bytes.length} bytes; the maximum is ${max}`)
  return name === 'key' && bytes.length === 0 ? refuse('the key is empty') : bytes
}

export const textOf = (value: unknown): string =>
  typeof value === 'string' ? value : JSON.stringify(value)

function keyText(key: unknown): string {
  const text = textOf(key)
  if (typeof key === 'string' || /^-?\d/.test(text)) return text
  refuse(`the key must be text or a number, not ${quote(text)}. ${OBJECT_ADVICE}`)
}

export function isKeyField(name: string, keyField: string | undefined): boolean {
  return (keyField === undefined ? ['key', 'keybase64'] : [normalize(keyField)]).includes(
    normalize(name)
  )
}

function knownFields(row: Row): Fields {
  const fields: Fields = {}
  for (const [given, value] of Object.entries(row)) {
    const name = fieldNamed(given)
    if (name === undefined) {
      if (!MISNAMED.test(given)) continue
      refuse(
        `the field ${quote(given)} is unknown; the fields are ${FIELDS.join(', ')}. ${OBJECT_ADVICE}`
      )
    }
    if (name in fields) refuse(`the field ${name} is given twice`)
    if (value !== null || name === 'value')
      fields[name] = name === 'key' ? keyText(value) : textOf(value)
  }
  return fields
}

function wholeRow(row: Row, keyField: string): Fields {
  const name = Object.hasOwn(row, keyField)
    ? keyField
    : Object.keys(row).find((each) => isKeyField(each, keyField))
  if (name !== undefined) return { key: keyText(row[name]), value: textOf(row) }
  refuse(`there is no field ${quote(keyField)} among ${quote(Object.keys(row).join(', '))}`)
}

function bytesOf(fields: Fields, name: 'key' | 'value'): Uint8Array {
  const text = fields[name]
  const base64 = fields[`${name}Base64`]
  if (!base64) {
    const given = text ?? base64 ?? refuse(`the ${name} is missing; ${ROW_ADVICE}`)
    if (!given.isWellFormed()) refuse(`the ${name} has an unpaired surrogate; use ${name}Base64`)
    return Buffer.from(given)
  }
  if (text) refuse(`give either ${name} or ${name}Base64, not both`)
  const bytes = Buffer.from(base64, 'base64')
  if (bytes.toString('base64') !== base64) refuse(`${name}Base64 is not base64 with padding`)
  return bytes
}

function expiryOf({ expiresAt, ttl }: Fields, now: number): number | undefined {
  if (expiresAt && ttl) refuse('give either expiresAt or ttl, not both')
  if (ttl) {
    const ms = /^[\d.\s]+$/.test(ttl) ? undefined : parseDuration(ttl.trim())
    if (ms !== undefined && ms > 0 && ms <= TTL_MS_MAX) return now + ms
    refuse(`ttl must be a duration with a unit, such as 30s or 12h, not ${quote(ttl)}`)
  }
  if (!expiresAt?.trim()) return undefined
  const time = RFC_3339.test(expiresAt.trim()) ? Date.parse(expiresAt.trim()) : Number.NaN
  if (time - now > TTL_MS_MAX) refuse('expiresAt is more than 1,000 years ahead')
  // Check that the date exists: `Date.parse` would turn February 30 into a day in March.
  const day = expiresAt.trim().slice(0, 10)
  if (!Number.isNaN(time) && new Date(day).toISOString().startsWith(day)) return time
  refuse(`expiresAt must be a time such as 2030-01-31T12:00:00Z, not ${quote(expiresAt)}`)
}
