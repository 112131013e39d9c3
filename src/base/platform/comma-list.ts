/** Splits at commas and strips quotes, so that both `"a,b"` and `"a","b"` give the same list. */
export function splitList(text: string): string[] {
  return text
    .split(',')
    .map((item) => item.replace(/^[\s"']+|[\s"']+$/g, ''))
    .filter(Boolean)
}
