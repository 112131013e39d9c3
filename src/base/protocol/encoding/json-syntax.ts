// Explains why a text is not valid JSON. Each message continues a sentence that starts with the
// name of the input ("FILE is not JSON"). This is slower than JSON.parse.

/** The nesting limit, far above the depth of any valid request or file. */
export const LEVELS_MAX = 500

const PLAIN = /[ \t\r\n]+|[{}[\],:]|-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?|true|false|null/y
const ESCAPE = /\\(?:["\\/bfnrt]|u[\dA-Fa-f]{4})/y
/** What the parser expects next, worded as in its error messages. */
type ExpectedToken = 'value' | 'property name' | 'colon' | 'comma' | 'end of file'

/**
 * Describes the first syntax error in `text` or, if there is none, the first duplicate property
 * name, which JSON.parse would accept. Returns undefined if there is neither.
 */
export function findJsonError(text: string): string | undefined {
  /** The property names of each open object, or undefined for an array. */
  const open: (Set<string> | undefined)[] = []
  let expected: ExpectedToken = 'value'
  let duplicate: string | undefined
  /** The previous token opened an object or array, so a closing bracket may follow. */
  let isEmpty = false
  const at = (offset: number): string => `at ${lineAndColumn(text, offset)}`
  for (let offset = 0; offset <= text.length;) {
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
      if (within?.has(name)) duplicate ??= `has ${JSON.stringify(name)} a second time ${at(offset)}`
      within?.add(name)
      expected = 'colon'
    } else if (expected === 'colon' && first === ':') {
      expected = 'value'
    } else if (expected === 'comma' && first === ',') {
      expected = within === undefined ? 'value' : 'property name'
    } else if (expected === 'value' && (first === '{' || first === '[')) {
      open.push(first === '{' ? new Set() : undefined)
      if (open.length > LEVELS_MAX) return `nests more than ${LEVELS_MAX} levels ${at(offset)}`
      expected = first === '{' ? 'property name' : 'value'
    } else if (expected === 'value' && first !== '' && !':,]}'.includes(first)) {
      expected = open.length === 0 ? 'end of file' : 'comma'
    } else {
      const close = within === undefined ? 'close bracket' : 'close brace'
      const isEnd = offset === text.length && open.length > 0 && (isEmpty || expected === 'comma')
      const isTrailing = closes && text.slice(0, offset).trimEnd().endsWith(',')
      const advice = isTrailing ? '; remove the trailing comma' : ''
      return `is not JSON: ${isEnd ? close : expected} expected ${at(offset)}${advice}`
    }
    isEmpty = first === '{' || first === '['
    offset = end
  }
  return duplicate
}

/** Returns the end offset of the token at `offset`, or an error message. */
function matchEnd(pattern: RegExp, text: string, offset: number): number | string {
  if (offset === text.length) return offset
  pattern.lastIndex = offset
  if (pattern.test(text)) return pattern.lastIndex
  return /^\/[/*]/.test(text.slice(offset, offset + 2)) ? 'invalid comment token' : 'invalid symbol'
}

/** Finds the end of a string token. A regular expression could overflow the stack here. */
function stringEnd(text: string, from: number): number | string {
  for (let offset = from + 1; offset < text.length; offset++) {
    if (text[offset] === '"') return offset + 1
    if (text.charCodeAt(offset) < 0x20) return 'unterminated string or unescaped control character'
    if (text[offset] !== '\\') continue
    ESCAPE.lastIndex = offset
    if (!ESCAPE.test(text)) return 'invalid escape in the string'
    offset = ESCAPE.lastIndex - 1
  }
  return 'unterminated string'
}

function lineAndColumn(text: string, offset: number): string {
  const lines = text.slice(0, offset).split(/\r\n|\r|\n/)
  return `line ${lines.length}, column ${(lines.at(-1)?.length ?? 0) + 1}`
}
