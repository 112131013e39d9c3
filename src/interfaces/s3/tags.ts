import type { Tag } from '../../layers/files/layout.ts'
import { quote } from '../http/bad-request.ts'
import { S3Error } from './errors.ts'
import { checkChildren, childrenOf, textOf, type XmlRoot } from './xml.ts'

export const TAGGING = 'x-amz-tagging'

// The limits of Amazon S3, which counts UTF-16 code units.
const TAGS_MAX = 10
const KEY_LENGTH_MAX = 128
const VALUE_LENGTH_MAX = 256
/** Includes all characters that XML cannot represent. */
const UNPRINTABLE = /[\p{Cc}\ufffe\uffff]/u

/** Reads a `Tagging` element. */
export function tagsOfXml(root: XmlRoot): [key: string, value: string][] {
  const [set, another] = childrenOf(root, 'TagSet')
  if (set === undefined || another !== undefined) {
    throw new S3Error('MalformedXML', 'Tagging must have exactly one TagSet')
  }
  checkChildren(root, ['TagSet'])
  checkChildren(set, ['Tag'])
  return childrenOf(set, 'Tag').map((tag) => {
    checkChildren(tag, ['Key', 'Value'])
    return [textOf(tag, 'Key') ?? '', textOf(tag, 'Value') ?? '']
  })
}

/** Returns the tags as a record stores them. Throws S3Error. */
export function checkTags(tags: readonly Tag[]): Tag[] | undefined {
  if (tags.length === 0) return undefined
  if (tags.length > TAGS_MAX)
    invalidTag(`there are ${tags.length} tags; the maximum is ${TAGS_MAX}`)
  const sorted = tags.toSorted(([a], [b]) => Number(a > b) - Number(a < b))
  for (const [i, [key, value]] of sorted.entries()) {
    if (key === '') invalidTag('the key of a tag is empty')
    if (key === sorted[i - 1]?.[0]) invalidTag(`two tags have the key ${quote(key)}`)
    checkText('the key of a tag', key, KEY_LENGTH_MAX)
    checkText(`the value of the tag ${quote(key)}`, value, VALUE_LENGTH_MAX)
  }
  return sorted
}

function checkText(subject: string, text: string, lengthMax: number): void {
  if (text.length > lengthMax) {
    invalidTag(`${subject} has ${text.length} characters; the maximum is ${lengthMax}`)
  }
  if (UNPRINTABLE.test(text)) invalidTag(`${subject} contains an unprintable character`)
}

function invalidTag(message: string): never {
  throw new S3Error('InvalidTag', message)
}
