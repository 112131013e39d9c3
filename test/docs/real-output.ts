/** What differs between two runs of an example, and what the output may have in its place. */
const VARIABLE_PARTS: readonly (readonly [inManual: RegExp, inOutput: string])[] = [
  [/…/, '.*'],
  [/UJXTGus4|8xidHGhk|7kLYmYaH|Zmt3P9cU/, '\\w{8}'],
  [/[\da-f]{32}/, '[\\da-f]{32}'],
  [/m1-\w+-\w+/, 'm1-\\w+-\\w+'],
  [/\d{4}-\d\d-\d\dT[\d:.]+Z/, '[\\d-]+T[\\d:.]+Z'],
  [/10\.0\.0\.\d(?::|\/tcp\/)\d+/, '[\\d.]+(?::|/tcp/)\\d+'],
  [/(?<=epoch |revision )\d+/, '\\d+'],
  [/[\d.]+(?= KiB| requests\/s|% busy)/, '[\\d.]+'],
  [/\b\d+m?s\b/, '\\d+m?s'],
  // The counts in the columns of a table, and the padding that depends on them.
  [/(?<= {2})\d+(?= {2}|$)/, '\\d+'],
  [/ {2,}/, ' +']
]
const PARTS = new RegExp(VARIABLE_PARTS.map(([{ source }]) => `(${source})`).join('|'), 'g')

/**
 * Like `outputPattern`, for examples that show the ids, times and addresses of one real run. A line
 * that is only `…` may also stand for no line.
 */
export function realOutputPattern(output: string): RegExp {
  const lines = output.trimEnd().split('\n')
  const patterns = lines.map((line) =>
    line === '…' ? '(?:.*(?:\\n|$))*?' : `${of(line)}(?:\\n|$)`
  )
  return new RegExp(`^${patterns.join('')}$`)
}

function of(line: string): string {
  const literal = (text: string): string => text.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&')
  let [pattern, end] = ['', 0]
  for (const match of line.matchAll(PARTS)) {
    const part = VARIABLE_PARTS[match.slice(1).findIndex((text) => text !== undefined)]
    pattern += literal(line.slice(end, match.index)) + part?.[1]
    end = match.index + match[0].length
  }
  return pattern + literal(line.slice(end))
}
