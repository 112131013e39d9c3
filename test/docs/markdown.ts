export function formatTable(
  columns: readonly string[],
  rows: readonly (readonly string[])[]
): string {
  return [columns, columns.map(() => '---'), ...rows]
    .map((row) => `| ${columns.map((_, i) => row[i]?.replaceAll('|', '\\|') ?? '').join(' | ')} |`)
    .join('\n')
}

export function code(text: string): string {
  return `\`${text}\``
}

export function codeBlock(info: string, text: string): string {
  return `\`\`\`${info}\n${text}\n\`\`\``
}
