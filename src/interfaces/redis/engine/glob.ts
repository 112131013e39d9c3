import type { ByteString } from '../../../client/redis/reply.ts'

const NO_MATCH = -1

/**
 * Matches Redis's glob patterns: `*`, `?`, `[a-c]`, `[^a]` and `\`. It backtracks only to the last
 * star, so the time is at most the product of the two lengths.
 */
export function matchesGlob(pattern: ByteString, text: ByteString): boolean {
  let patternAt = 0
  let textAt = 0
  let afterStar = NO_MATCH
  let starMatchEnd = 0
  while (textAt < text.length) {
    if (pattern[patternAt] === '*') {
      afterStar = ++patternAt
      if (afterStar === pattern.length) return true
      starMatchEnd = textAt
      continue
    }
    patternAt = matchCharacter(pattern, patternAt, text.charAt(textAt++))
    if (patternAt !== NO_MATCH) continue
    if (afterStar === NO_MATCH) return false
    patternAt = afterStar
    textAt = ++starMatchEnd
  }
  while (pattern[patternAt] === '*') patternAt++
  return patternAt >= pattern.length
}

/**
 * Matches `character` against the pattern element at `at`. Returns the position after that element,
 * or NO_MATCH.
 */
function matchCharacter(pattern: ByteString, at: number, character: string): number {
  if (pattern[at] === '?') return at + 1
  if (pattern[at] === '[') return matchClass(pattern, at + 1, character)
  const literalAt = pattern[at] === '\\' && at + 1 < pattern.length ? at + 1 : at
  return pattern[literalAt] === character ? literalAt + 1 : NO_MATCH
}

function matchClass(pattern: ByteString, start: number, character: string): number {
  const isNegated = pattern[start] === '^'
  let isListed = false
  let at = isNegated ? start + 1 : start
  for (; at < pattern.length && pattern[at] !== ']'; at++) {
    const isEscaped = pattern[at] === '\\' && at + 1 < pattern.length
    const first = pattern.charAt(isEscaped ? ++at : at)
    if (!isEscaped && pattern[at + 1] === '-' && at + 2 < pattern.length) at += 2
    const last = pattern.charAt(at)
    isListed ||=
      (first <= character && character <= last) || (last <= character && character <= first)
  }
  return isListed === isNegated ? NO_MATCH : at + 1
}

/** The text with which all matches of the pattern begin. */
export const literalPrefix = (pattern: ByteString): ByteString =>
  pattern.slice(0, pattern.search(/[*?[\\]|$/))
