import { InvalidOptions } from './options.ts'

/** Signs of a mistyped path. With such a path, the node could start without its data. */
const PATH_PROBLEMS: readonly (readonly [pattern: RegExp, problem: string])[] = [
  [/^["'\u2018-\u201f]|["'\u2018-\u201f]$/, 'begins or ends with a quote'],
  [/\s#/, 'seems to end with a comment'],
  [/\ufffd/, 'is not UTF-8'],
  [/\p{Cc}/u, 'has a control character'],
  [/^~([/\\]|$)/, 'begins with ~, which only a shell expands']
]

/** Removes surrounding white space and quotes, which env files often leave in a value. */
export function unquote(text: string): string {
  return text
    .trim()
    .replace(/^(["'])(.*)\1$/s, '$2')
    .trim()
}

/**
 * Quotes `text` for a message, up to its first line break. After an unclosed quote in an env file,
 * the value includes the following lines, which may hold secrets.
 */
export const firstLine = (text: string): string => JSON.stringify(text.replace(/(?<=\n).+/s, '…'))

/**
 * Unquotes a path and checks it for likely typos. A suspicious path causes a warning if it exists,
 * and InvalidOptions if it does not. `source` names the setting in messages.
 */
export function cleanPath(
  source: string,
  text: string,
  exists: (path: string) => boolean,
  warn: (message: string) => void
): string {
  const path = exists(text) ? text : unquote(text)
  if (path === '') throw new InvalidOptions(`${source}: is empty`)
  // Check only the part of the path after the deepest parent directory that exists.
  const parent = [...path.matchAll(/[/\\](?=.)/gs)].findLast(({ index }) =>
    exists(path.slice(0, index + 1))
  )
  const rest = path.slice((parent?.index ?? -1) + 1)
  const problem =
    path === path.trim()
      ? PATH_PROBLEMS.find(([pattern]) => pattern.test(rest))?.[1]
      : 'begins or ends with white space'
  if (problem === undefined) return path
  const subject = `${source}: ${firstLine(path)}`
  if (!exists(path)) {
    throw new InvalidOptions(`${subject} ${problem}; correct the path, or create it first`)
  }
  warn(`${subject} exists and will be used, but its name ${problem}; consider renaming it`)
  return path
}
