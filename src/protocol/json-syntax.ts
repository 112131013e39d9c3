import { utf8, utf8Text } from './bytes.ts'

// What is wrong with JSON that people and programs send, in words that follow its name: "FILE is
// UTF-16". Only for what was refused: JSON.parse is faster.

const BYTE_ORDER_MARK = '\ufeff'
/** No call and no file takes so many levels. */
const LEVELS_MAX = 500

/** `text` without the mark that some editors and programs put before it (RFC 8259, 8.1). */
export function stripByteOrderMark(text: string): string {
  return text.startsWith(BYTE_ORDER_MARK) ? text.slice(1) : text
}

const lenient = new TextDecoder('utf-8', { ignoreBOM: true })

/**
 * Why `bytes` are not UTF-8 text, with the place of the first byte that does not belong there.
 * Undefined: they are.
 */
export function findEncodingError(bytes: Uint8Array): string | undefined {
  const [first = 1, second = 1] = bytes
  // Its byte order mark, or the zero byte of a letter that ASCII has.
  if (first === 0 || second === 0 || ((first ^ second) === 1 && first >= 0xfe)) return 'is UTF-16'
  if (first === 0x1f && second === 0x8b) return 'is compressed with gzip'
  if (utf8Text(bytes) !== undefined) return undefined
  const [before = ''] = lenient.decode(bytes).split('\ufffd', 1)
  const byte = bytes[utf8(before).length] ?? 0
  const text = stripByteOrderMark(before)
  return `is not UTF-8 (byte 0x${byte.toString(16)} at ${lineAndColumn(text, text.length)})`
}

const PLAIN = /[ \t\r\n]+|[{}[\],:]|-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?|true|false|null/y
const ESCAPE = /\\(?:["\\/bfnrt]|u[\dA-Fa-f]{4})/y
/** What may stand next, in the words of messages. */
type ExpectedToken = 'value' | 'property name' | 'colon' | 'comma' | 'end of file'

/**
 * The first place where `text` is not JSON, and why; else the first name that stands twice in an
 * object, of whose values JSON.parse keeps the last. Undefined: neither.
 */
export function findJsonError(text: string): string | undefined {
  /** The names of each open object; undefined: an array. */
  const open: (Set<string> | undefined)[] = []
  let expected: ExpectedToken = 'value'
  let duplicate: string | undefined
  /** Right behind an opening bracket, which may be closed at once. */
  let isEmpty = false
  const at = (offset: number): string => `at ${lineAndColumn(text, offset)}`
  for (let offset = 0; offset <= text.length; ) {
    const end = text[offset] === '"' ? stringEnd(text, offset) : matchEnd(PLAIN, text, offset)
    if (typeof end === 'string') return `is not JSON: ${end} ${at(offset)}`
    const token = text.slice(offset, end)
    const [first = ''] = token
    const within = open.at(-1)
    if (offset === text.length && expected === 'end of file') return duplicate
    if (' \t\r\n'.includes(first) && first !== '') {
      offset = end
      continue
    }
    const closes = open.length > 0 && first === (within === undefined ? ']' : '}')
    if (closes && (expected === 'comma' || isEmpty)) {
      open.pop()
      expected = open.length === 0 ? 'end of file' : 'comma'
    } else if (expected === 'property name' && first === '"') {
      const name = JSON.parse(token) as string
      if (within?.has(name)) duplicate ??= `has ${JSON.stringify(name)} twice: again ${at(offset)}`
      within?.add(name)
      expected = 'colon'
    } else if (expected === 'colon' && first === ':') {
      expected = 'value'
    } else if (expected === 'comma' && first === ',') {
      expected = within === undefined ? 'value' : 'property name'
    } else if (expected === 'value' && (first === '{' || first === '[')) {
      open.push(first === '{' ? new Set() : undefined)
      if (open.length > LEVELS_MAX) return `has more than ${LEVELS_MAX} levels ${at(offset)}`
      expected = first === '{' ? 'property name' : 'value'
    } else if (expected === 'value' && first !== '' && !':,]}'.includes(first)) {
      expected = open.length === 0 ? 'end of file' : 'comma'
    } else {
      const close = within === undefined ? 'close bracket' : 'close brace'
      const isEnd = offset === text.length && open.length > 0 && (isEmpty || expected === 'comma')
      return `is not JSON: ${isEnd ? close : expected} expected ${at(offset)}`
    }
    isEmpty = first === '{' || first === '['
    offset = end
  }
  return duplicate
}

/** Where the token at `offset` ends, or why there is none; at the end of the text: there. */
function matchEnd(pattern: RegExp, text: string, offset: number): number | string {
  if (offset === text.length) return offset
  pattern.lastIndex = offset
  if (pattern.test(text)) return pattern.lastIndex
  return /^\/[/*]/.test(text.slice(offset, offset + 2)) ? 'invalid comment token' : 'invalid symbol'
}

/** Behind the closing quote. By hand: a pattern would need a stack as long as the string. */
function stringEnd(text: string, from: number): number | string {
  for (let offset = from + 1; offset < text.length; offset++) {
    if (text[offset] === '"') return offset + 1
    if (text.charCodeAt(offset) < 0x20) return 'a string with a control character or without an end'
    if (text[offset] !== '\\') continue
    ESCAPE.lastIndex = offset
    if (!ESCAPE.test(text)) return 'a string with an invalid escape'
    offset = ESCAPE.lastIndex - 1
  }
  return 'a string without an end'
}

function lineAndColumn(text: string, offset: number): string {
  const lines = text.slice(0, offset).split(/\r\n|\r|\n/)
  return `line ${lines.length}, column ${(lines.at(-1)?.length ?? 0) + 1}`
}
