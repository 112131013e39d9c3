import { compareBytes, equalBytes, utf8, utf8Text } from '../../base/protocol/bytes.ts'
import { type KeySpan, spanOfPrefix } from '../../base/protocol/reads/scan.ts'
import { decodeTuple, splitTuple } from '../../client/codecs/tuple.ts'

/** The key of a row or of an index, or a prefix of one that includes the hash tag; see `Layout`. */
export interface TableKey {
  readonly name: string
  /** Undefined for a row. */
  readonly index: number | undefined
  readonly tag: string
  readonly tuple: Uint8Array
}

const HEAD = /^(?:r\/([^/{}]+)\/|i\/([^/{}]+)\/(\d+)\/u?)\{([^{}]*)\}$/
/** Finds the end of an unknown store's prefix. A table's name has at most 256 bytes. */
const HEAD_IN_STORE = /[ri]\/([\w.\x80-\xff-]{1,256})\/(?:(?:\d+\/u?)?\{\1\.\d+\}|\d+\/u\{\})/
/** The audit log recovers these keys from the text of a refusal; see `needIn`. */
const REDIS_KEY = /^\{?redis:/
const VALUES_MAX = 4

/** `key` is relative to the prefix under which the tables are stored. */
export function parseTableKey(key: Uint8Array): TableKey | undefined {
  const length = key.indexOf(0x7d) + 1
  const [, ofRow, name = ofRow, id, tag = ''] =
    HEAD.exec(utf8Text(key.subarray(0, length)) ?? '') ?? []
  if (name === undefined) return undefined
  return {
    name,
    index: id === undefined ? undefined : Number(id),
    tag,
    tuple: key.subarray(length)
  }
}

/** Names the table and the values of a span. Returns undefined unless it is within one shard. */
export function describeRows(
  { start, end }: KeySpan,
  quote: (bytes: Uint8Array) => string
): string | undefined {
  const text = Buffer.from(start).toString('latin1')
  const at = REDIS_KEY.test(text) ? -1 : text.search(HEAD_IN_STORE)
  const key = at < 0 ? undefined : parseTableKey(start.subarray(at))
  if (key === undefined || end === undefined) return undefined
  const endOfPrefix = (length: number) =>
    spanOfPrefix(new Uint8Array(start.subarray(0, length))).end as Uint8Array
  const hasOnePrefix = (length: number): boolean => compareBytes(end, endOfPrefix(length)) <= 0
  let length = start.length - key.tuple.length
  if (!hasOnePrefix(length)) return undefined
  const values: string[] = []
  for (const part of splitTuple(key.tuple).slice(0, VALUES_MAX)) {
    const [value] = decodeTuple(part)
    length += part.length
    if (value === undefined || !hasOnePrefix(length)) break
    const bytes = typeof value === 'string' ? utf8(value) : value
    if (bytes instanceof Uint8Array) values.push(quote(bytes))
    else values.push(value instanceof Date ? value.toISOString() : String(value))
  }
  const table = `the table ${key.name} under ${quote(start.subarray(0, at))}`
  const isAll = key.tuple.length === 0 && equalBytes(end, endOfPrefix(start.length))
  if (values.length === 0) return `${isAll ? 'all' : 'a range of'} rows of ${table}`
  const kind = key.index === undefined ? 'key' : 'index key'
  return `the rows of ${table} whose ${kind} begins with ${values.join(', ')}`
}
