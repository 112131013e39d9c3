/**
 * Matches one word: unquoted text, then an optional quoted part, then whitespace or the end of the
 * line.
 */
const WORD = /([^ \t\r"']*)(?:"((?:[^"\\]|\\.)*)"|'((?:\\'|[^'])*)')?(?:[ \t\r]+|$)/sy
const ESCAPE = /\\(?:x([\da-fA-F]{2})|(.))/gs
const CONTROLS: Readonly<Record<string, string>> = { a: '\x07', b: '\b', n: '\n', r: '\r', t: '\t' }

/** Splits a command as it is typed into telnet. Returns undefined if its quotes do not match. */
export function splitInline(line: string): string[] | undefined {
  const words: string[] = []
  for (WORD.lastIndex = 0; WORD.lastIndex < line.length;) {
    const [, plain, double, single] = WORD.exec(line) ?? []
    if (plain === undefined) return undefined
    const quoted = double?.replace(ESCAPE, decodeEscape) ?? single?.replaceAll("\\'", "'")
    if (plain !== '' || quoted !== undefined) words.push(plain + (quoted ?? ''))
  }
  return words
}

function decodeEscape(_escape: string, hex: string | undefined, character: string): string {
  return hex === undefined
    ? (CONTROLS[character] ?? character)
    : String.fromCharCode(Number.parseInt(hex, 16))
}
