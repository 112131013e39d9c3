import { type Fields, type Row, refuse } from './record.ts'

/**
 * Enough for the largest exported piece of a Redis value, 8 MiB, even if every character is
 * escaped.
 */
export const LINE_LENGTH_MAX = 56 * 1024 * 1024
export const LINE_END = /\r\n|\n|\r/

export interface Line {
  readonly number: number
  /** JSON tells strings from other values, whereas all cells of CSV are text. */
  readonly isJson?: true
  /** Throws InvalidRecord. */
  parse(): Row
}

export interface Input {
  readonly chunks: AsyncIterable<string>
  /** The first chunk. */
  readonly start: string
  readonly keyField: string | undefined
}

export interface Format {
  readonly header: string
  write(fields: Fields): string
  read(input: Input): AsyncIterable<Line>
}

export const invalidLine = (number: number, reason: string): Line => ({
  number,
  parse: () => refuse(reason)
})
