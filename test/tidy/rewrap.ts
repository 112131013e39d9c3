import { readFileSync, writeFileSync } from 'node:fs'
import { LINE_COLUMNS_MAX } from './sizes.ts'
import { filesUnder } from './source.ts'

// The formatter does not wrap comments, so `npm run format` runs this script after it. The last
// words of a long comment line move to the next line of the paragraph.

const COMMENT = /^(\s*)(\/\*\*|\*|\/\/) (.*)$/
const ONE_LINE = /^(\s*)\/\*\* (.*) \*\/$/
/** List items, tags, table rows and indented lines start a new paragraph. */
const OPENING = /^([-*|@]|\d+[.)] |\(\w\) | )/

export function rewrap(text: string, columns = LINE_COLUMNS_MAX): string {
  const lines = text.split('\n')
  for (let i = 0; i < lines.length; i++) {
    const line = lines[i] ?? ''
    if (line.length <= columns) continue
    const whole = ONE_LINE.exec(line)
    if (whole !== null) {
      const [, indent = '', words = ''] = whole
      lines.splice(i, 1, `${indent}/**`, `${indent} * ${words}`, `${indent} */`)
      continue
    }
    breakLine(lines, i, columns)
  }
  return lines.join('\n')
}

function breakLine(lines: string[], i: number, columns: number): void {
  const line = lines[i] ?? ''
  const parts = COMMENT.exec(line)
  if (parts === null) return
  const [, indent = '', mark = '', words = ''] = parts
  const prefix = mark === '/**' ? `${indent} * ` : `${indent}${mark} `
  const cut = line.lastIndexOf(' ', columns)
  if (cut <= line.length - words.length) return
  lines[i] = line.slice(0, cut)
  const rest = line.slice(cut + 1)
  // A list item continues with a hanging indent.
  const hanging = /^- /.test(words) ? '  ' : (/^ +/.exec(words)?.[0] ?? '')
  const start = prefix + hanging
  const next = lines[i + 1] ?? ''
  const continues = next.startsWith(start) && !OPENING.test(next.slice(start.length))
  if (continues) lines[i + 1] = `${start}${rest} ${next.slice(start.length)}`
  else lines.splice(i + 1, 0, `${start}${rest}`)
}

if (process.argv[1]?.endsWith('test/tidy/rewrap.ts')) {
  for (const path of process.argv.slice(2).flatMap(filesUnder)) {
    if (!/\.tsx?$/.test(path)) continue
    const before = readFileSync(path, 'utf8')
    const after = rewrap(before)
    if (after !== before) writeFileSync(path, after)
  }
}
