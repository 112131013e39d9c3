import process from 'node:process'
import { utf8 } from '../base/protocol/bytes.ts'
import { toByteString } from '../client/redis/byte-string.ts'
import { escapeControls } from './table.ts'

/** Quotes an argument of a command that the user can paste into a shell. */
export function quoteWord(word: string): string {
  if (/^[\w./:-]+$/.test(word)) return word
  if (process.platform === 'win32') return `"${word.replaceAll('"', '""')}"`
  if (escapeControls(word) === word) return `'${word.replaceAll("'", String.raw`'\''`)}'`
  // Messages rewrite control characters, so that the command would select other keys.
  return `$'${toByteString(utf8(word)).replace(/[^\w ./:-]/g, octalEscape)}'`
}

const octalEscape = (byte: string): string => `\\${byte.charCodeAt(0).toString(8).padStart(3, '0')}`
