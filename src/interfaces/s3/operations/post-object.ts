import type { IncomingHttpHeaders } from 'node:http'
import { quote } from '../../http/bad-request.ts'
import { OBJECT_CHECKSUMS } from '../checksums.ts'
import { notImplemented, S3Error } from '../errors.ts'
import type { Form } from '../form.ts'
import { checkPolicy, type SizeRange } from '../form-policy.ts'
import { checkHeaders } from '../headers.ts'
import { Payload } from '../payload.ts'
import { checkKey, toHeaderValue, uriEncode, urlOf } from '../request.ts'
import { TAGGING, tagsOfXml } from '../tags.ts'
import { parseRoot } from '../xml.ts'
import type { Context, Result } from './context.ts'
import { putObject } from './objects.ts'

const FILENAME = /\$\{filename\}/g

/** An upload from a signed form. It is a PutObject whose key and headers are the form's fields. */
export async function postObject(context: Context): Promise<Result> {
  const { form, bucket, transfers, input } = context
  if (form === undefined) {
    throw new S3Error('MalformedPOSTRequest', 'a POST to a bucket must be multipart/form-data')
  }
  const unsigned = Object.keys(context.headers).find((name) => name.startsWith('x-amz-'))
  if (unsigned !== undefined) throw notImplemented(`${quote(unsigned)} outside the form's fields`)
  const fields = new Map([...form.fields].map(([name, value]) => [name, expand(form, value)]))
  const key = checkKey(expandUtf8(form, form.required('key'), 'the key'))
  if (key === '')
    throw new S3Error('InvalidArgument', 'the key is empty, because the file has no name')
  if ((fields.get('bucket') ?? bucket) !== bucket) {
    throw new S3Error('AccessDenied', `the form is for another bucket than ${quote(bucket)}`)
  }
  const sizes = checkPolicy(form.required('policy'), fields.set('bucket', bucket), context.time)
  const redirect = redirectOf(fields)
  const request = { ...context, key, headers: { ...headersOf(fields), ...taggingOf(form) } }
  const file = checkSize(form.readFile(transfers.receive(input)), sizes)
  const { headers = {} } = await putObject({
    ...request,
    payload: new Payload(request, undefined, file)
  })
  const { etag = '' } = headers
  if (redirect !== undefined) {
    const added = Object.entries({ bucket, key, etag }).map((pair) => pair.map(uriEncode).join('='))
    redirect.search = [redirect.search, ...added].filter(Boolean).join('&')
    return { status: 303, headers: { ...headers, location: redirect.href } }
  }
  const location = urlOf(context).replace(/\/?$/, '/') + uriEncode(key).replaceAll('%2F', '/')
  const result = { headers: { ...headers, location } }
  const status = fields.get('success_action_status')
  if (status !== '201') return { ...result, status: status === '200' ? 200 : 204 }
  const PostResponse = { Location: location, Bucket: bucket, Key: key, ETag: etag }
  return { ...result, status: 201, xml: { PostResponse } }
}

const expand = ({ filename }: Form, text: string): string => text.replace(FILENAME, () => filename)

function expandUtf8(form: Form, text: string, subject: string): string {
  const expanded = expand(form, text)
  if (form.isUtf8 || !expanded.includes('\ufffd')) return expanded
  throw new S3Error('InvalidArgument', `${subject} is not valid UTF-8; send the form in UTF-8`)
}

function headersOf(fields: ReadonlyMap<string, string>): IncomingHttpHeaders {
  const entries = [...fields].map(([name, value]) => {
    // Metadata is encoded when it is sent, unlike the other stored headers.
    if (/^(content-|cache-control$|expires$)/.test(name) && /\p{Cc}/u.test(value)) {
      throw new S3Error('InvalidArgument', `the field ${quote(name)} contains a control character`)
    }
    return [name === 'acl' ? 'x-amz-acl' : name, toHeaderValue(value)]
  })
  const headers: IncomingHttpHeaders = Object.fromEntries(entries)
  checkHeaders(headers, OBJECT_CHECKSUMS)
  return headers
}

/** The file name is inserted after parsing, so that it cannot change the XML. */
function taggingOf(form: Form): IncomingHttpHeaders {
  const xml = form.fields.get('tagging')
  if (!xml) return {}
  const tags = new URLSearchParams()
  for (const [key, value] of tagsOfXml(parseRoot(xml, 'Tagging')))
    tags.append(expandUtf8(form, key, 'a tag'), expandUtf8(form, value, 'a tag'))
  return { [TAGGING]: tags.toString() }
}

function redirectOf(fields: ReadonlyMap<string, string>): URL | undefined {
  const text = fields.get('success_action_redirect') || fields.get('redirect')
  if (!text) return undefined
  const url = URL.parse(text)
  if (url !== null) return url
  throw new S3Error('InvalidArgument', `the redirect must be an absolute URL, not ${quote(text)}`)
}

async function* checkSize(file: AsyncIterable<Uint8Array>, { min, max }: SizeRange) {
  let size = 0
  for await (const piece of file) {
    size += piece.length
    if (size > max) {
      throw new S3Error('EntityTooLarge', `the file exceeds the form's maximum of ${max} bytes`)
    }
    yield piece
  }
  if (size >= min) return
  throw new S3Error('EntityTooSmall', `the file has ${size} bytes; the form's minimum is ${min}`)
}
