import { type ByteString, decodeText, HIDDEN } from './bytes.ts'
import { quoteArgument } from './format.ts'

/** Returns undefined for a prefix that cannot be pasted into a terminal. */
export function exportCommand(prefix: ByteString): string | undefined {
  const text = decodeText(prefix)
  if (HIDDEN.test(text)) return undefined
  return `npx keymesh export --prefix=${quoteArgument(text)} keys.jsonl`
}
