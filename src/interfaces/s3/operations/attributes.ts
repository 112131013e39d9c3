import { utf8Text } from '../../../base/protocol/bytes.ts'
import { checkAttributes } from '../../../layers/files/arguments.ts'
import type { Attributes, FileRecord } from '../../../layers/files/layout.ts'
import { pickHeaders, STORED_HEADERS } from '../../http/files/transfers.ts'
import { S3Error } from '../errors.ts'
import { headerTextOf, parseQuery, type S3Request, toHeaderValue } from '../request.ts'
import { checkTags, TAGGING } from '../tags.ts'
import type { Context } from './context.ts'

const METADATA = 'x-amz-meta-'

export const attributesOf = (context: Context): Attributes => ({
  ...metadataOf(context),
  tags: tagsOf(context)
})

export const tagsOf = (context: Context): Attributes['tags'] =>
  checkTags([...parseQuery(headerTextOf(context, TAGGING))])

export function metadataOf({ key, headers }: S3Request): Omit<Attributes, 'tags'> {
  const fields = Object.entries(headers)
    .filter(([name]) => name.startsWith(METADATA))
    .map(([name, value]) => [
      name.slice(METADATA.length),
      utf8Text(Buffer.from(String(value), 'latin1')) ?? value
    ])
  // Do not store the `aws-chunked` encoding: it describes the request, not the object.
  const codings = headers['content-encoding']?.split(',').filter((c) => c.trim() !== 'aws-chunked')
  const metadata = Object.fromEntries(fields)
  return {
    ...checkAttributes(key, { type: headers['content-type'], metadata }),
    headers: pickHeaders({ ...headers, 'content-encoding': codings?.join().trim() }, STORED_HEADERS)
  }
}

/** Returns an object's metadata as headers, with the overrides of `response-*` parameters. */
export function objectHeadersOf({ query }: S3Request, record: FileRecord) {
  const result: Record<string, string> = {}
  for (const [name, value] of Object.entries(record.metadata ?? {})) {
    // As in S3, text that is not printable ASCII is sent as an encoded word (RFC 2047).
    const encoded = `=?UTF-8?B?${Buffer.from(value).toString('base64')}?=`
    result[METADATA + name] = /^[\x20-\x7e]*$/.test(value) ? value : encoded
  }
  if (record.tags !== undefined) result[`${TAGGING}-count`] = String(record.tags.length)
  for (const name of ['content-type', ...STORED_HEADERS]) {
    const value = query.get(`response-${name}`)
    if (value === null) continue
    if (/\p{Cc}/u.test(value)) {
      throw new S3Error('InvalidArgument', `response-${name} contains a control character`)
    }
    result[name] = toHeaderValue(value)
  }
  return result
}
