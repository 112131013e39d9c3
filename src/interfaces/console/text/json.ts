interface JsonToken {
  readonly kind: 'name' | 'string' | 'literal' | 'layout'
  readonly text: string
}

const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"?|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:"]+/g
/** Without a limit, the output for deeply nested input would grow quadratically. */
const INDENTS_MAX = 20

export function isJson(text: string): boolean {
  try {
    JSON.parse(text)
    return true
  } catch {
    return false
  }
}

/**
 * Indents JSON, even if it is truncated. Avoids `JSON.parse`, which would round large numbers and
 * reorder numeric property names.
 */
export function formatJson(json: string): JsonToken[] {
  let depth = 0
  const newLine = (change: number): string => {
    depth += change
    return `\n${'  '.repeat(Math.max(0, Math.min(depth, INDENTS_MAX)))}`
  }
  return [...(json.match(TOKEN) ?? [])].map((text, i, all): JsonToken => {
    if (text === '{' || text === '[') return { kind: 'layout', text: text + newLine(1) }
    if (text === '}' || text === ']') return { kind: 'layout', text: newLine(-1) + text }
    if (text === ',') return { kind: 'layout', text: text + newLine(0) }
    if (text === ':') return { kind: 'layout', text: ': ' }
    if (!text.startsWith('"')) return { kind: 'literal', text }
    return { kind: all[i + 1] === ':' ? 'name' : 'string', text }
  })
}
