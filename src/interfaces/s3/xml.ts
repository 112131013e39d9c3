import { parseXml, XmlElement } from '@rgrove/parse-xml'
import { errorMessage } from '../../base/platform/errors.ts'
import { quote } from '../http/bad-request.ts'
import type { RequestInput } from '../http/request-input.ts'
import { notImplemented, S3Error } from './errors.ts'
import { decodeUtf8 } from './request.ts'

/**
 * Maps the names of elements to their content. An array repeats an element. A name may be followed
 * by attributes.
 */
export interface Xml {
  readonly [name: string]: string | number | boolean | undefined | Xml | readonly (Xml | string)[]
}

/** The root element of a parsed document. */
export type XmlRoot = XmlElement

export const XML_DECLARATION = '<?xml version="1.0" encoding="UTF-8"?>\n'
const NAMESPACE = ' xmlns="http://s3.amazonaws.com/doc/2006-03-01/"'
/** Fits a list of 10,000 parts with their checksums. */
const BODY_BYTES_MAX = 4 * 1024 * 1024
const ENTITIES: Readonly<Record<string, string>> = {
  '&': '&amp;',
  '<': '&lt;',
  '>': '&gt;',
  '"': '&quot;'
}

export const formatXml = (root: Xml): string =>
  formatElements(root, 'Error' in root || 'PostResponse' in root ? '' : NAMESPACE)

function formatElements(elements: Xml, attributes = ''): string {
  let text = ''
  for (const [name, value] of Object.entries(elements)) {
    const [tag] = name.split(' ')
    for (const item of [value ?? []].flat()) {
      const content = typeof item === 'object' ? formatElements(item) : escapeText(String(item))
      text += `<${name}${attributes}>${content}</${tag}>`
    }
  }
  return text
}

const escapeText = (text: string): string =>
  text.replace(/[&<>"\p{Cc}]/gu, (c) => ENTITIES[c] ?? `&#x${c.charCodeAt(0).toString(16)};`)

/** Reads a request body, and returns its root element. */
export async function readXml(
  input: RequestInput,
  body: AsyncIterable<Uint8Array>,
  name: string
): Promise<XmlRoot> {
  // The reservation lasts until the response, as the parsed document does.
  await input.reserve(Math.min(input.contentLength || BODY_BYTES_MAX, BODY_BYTES_MAX))
  const pieces: Uint8Array[] = []
  let size = 0
  for await (const piece of body) {
    size += piece.length
    if (size > BODY_BYTES_MAX) {
      throw new S3Error('MaxMessageLengthExceeded', `the XML exceeds ${BODY_BYTES_MAX} bytes`)
    }
    pieces.push(piece)
  }
  return parseRoot(decodeUtf8(Buffer.concat(pieces), 'the XML'), name)
}

/** Returns the root element, which must be called `name`. The parser expands no custom entities. */
export function parseRoot(text: string, name: string): XmlRoot {
  let root: XmlElement | null
  try {
    root = parseXml(text).root
  } catch (error) {
    throw new S3Error('MalformedXML', `invalid XML: ${errorMessage(error).split('\n')[0]}`)
  }
  if (root?.name !== name) throw new S3Error('MalformedXML', `the root element must be ${name}`)
  return root
}

export function childrenOf(parent: XmlElement, name: string): XmlElement[] {
  return parent.children.filter(
    (child): child is XmlElement => child instanceof XmlElement && child.name === name
  )
}

/** Throws S3Error if `parent` has an element that is not `understood`. */
export function checkChildren(parent: XmlElement, understood: readonly string[]): void {
  for (const child of parent.children) {
    if (child instanceof XmlElement && !understood.includes(child.name)) {
      throw notImplemented(`the element ${quote(child.name)} in ${parent.name}`)
    }
  }
}

export const textOf = (parent: XmlElement, name: string): string | undefined =>
  childrenOf(parent, name)[0]?.text

export const isoTime = (unixMs: number): string => new Date(unixMs).toISOString()

/** Has whole seconds, because clients compare it with the Last-Modified header. */
export const lastModified = (unixMs: number): string => isoTime(unixMs - (unixMs % 1_000))
