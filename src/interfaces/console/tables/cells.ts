import type { RowPage, TableList } from '../../../base/protocol/inspection/api.ts'

export type TableSummary = TableList['tables'][number]
export type Row = RowPage['rows'][number]

const CELL_LENGTH_MAX = 80

/** The key, the declared columns, and then the other fields of these rows. */
export function columnsOf({ key, columns }: TableSummary, rows: readonly Row[]): string[] {
  return [...new Set([...key, ...columns, ...rows.flatMap(Object.keys)])]
}

/** Ignores inherited properties, because a column may have a name such as `constructor`. */
export const cellOf = (row: Row, column: string): unknown =>
  Object.hasOwn(row, column) ? row[column] : undefined

/** One short line. A missing value is empty, so the empty string is shown in quotes. */
export function cellText(value: unknown): string {
  if (value === undefined) return ''
  const text = typeof value === 'string' && value !== '' ? value : JSON.stringify(value)
  if (text.length <= CELL_LENGTH_MAX) return text
  return `${text.slice(0, CELL_LENGTH_MAX).replace(/[\ud800-\udbff]$/, '')}…`
}
