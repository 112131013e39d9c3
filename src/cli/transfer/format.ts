import { utf8Text } from '../../base/protocol/bytes.ts'
import { type Fields, type Row, refuse } from './record.ts'

// Input is split into lines as Latin-1, one character per byte. Each line is then decoded as UTF-8,
// so that an encoding error can be reported with its line number.

/**
 * Enough for the largest exported piece of a Redis value, 8 MiB, even if every character is
 * escaped.
 */
export const LINE_BYTES_MAX = 56 * 1024 * 1024
export const LINE_END = /\r\n|\n|\r/

export interface Line {
  readonly number: number
  /** Throws InvalidRecord. */
  parse(): Row
}

export interface Input {
  /** UTF-8 without a byte order mark. */
  readonly chunks: AsyncIterable<Buffer>
  /** The text of the first chunk. */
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

export function decode(latin1: string): string {
  return (
    utf8Text(Buffer.from(latin1, 'latin1')) ??
    refuse('the text is not UTF-8; name its encoding, as in --encoding windows-1252')
  )
}
