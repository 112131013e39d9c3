import { execution } from '../execution.ts'
import { raise } from '../values.ts'

const NO_MATCH = -1

const CAPTURES_MAX = 32
const UNFINISHED = -1
const POSITION = -2

/** For each class letter, whether each byte belongs to it. A capital letter is the complement. */
const CLASSES = new Map(
  Object.entries({
    a: /[A-Za-z]/,
    c: /[^ -~\x80-\xff]/,
    d: /\d/,
    l: /[a-z]/,
    p: /[!-/:-@[-`{-~]/,
    s: /[ \t-\r]/,
    u: /[A-Z]/,
    w: /[A-Za-z\d]/,
    x: /[A-Fa-f\d]/,
    z: /\0/
  }).flatMap(([letter, members]) => {
    const bytes = Array.from({ length: 256 }, (_, byte) => members.test(String.fromCharCode(byte)))
    return [
      [letter, bytes],
      [letter.toUpperCase(), bytes.map((isMember) => !isMember)]
    ] as const
  })
)

interface Capture {
  readonly start: number
  /**
   * The offset in the subject where the capture ends. UNFINISHED while it is open, and POSITION for
   * the position capture `()`.
   */
  end: number
}

/**
 * Matches Lua patterns by backtracking, because a JavaScript RegExp could not be interrupted. In
 * the methods, `at` is an offset in the subject and `item` is an offset in the pattern.
 */
export class Matcher {
  readonly #subject: string
  readonly #pattern: string
  readonly #captures: Capture[] = []
  /** The offsets of the last match. */
  start = 0
  end = NO_MATCH

  constructor(subject: string, pattern: string) {
    this.#subject = subject
    this.#pattern = pattern
  }

  get isAnchored(): boolean {
    return this.#pattern[0] === '^'
  }

  /** Looks for the first match that starts at or after `from`. */
  find(from: number): boolean {
    const { isAnchored } = this
    for (this.start = from; this.start <= this.#subject.length; this.start++) {
      this.#captures.length = 0
      this.end = this.#match(this.start, isAnchored ? 1 : 0)
      if (this.end !== NO_MATCH) return true
      if (isAnchored) break
    }
    return false
  }

  /**
   * Where to look for the next match. Advances by one after an empty match, so that it is not found
   * again.
   */
  get nextOffset(): number {
    return Math.max(this.end, this.start + 1)
  }

  get text(): string {
    return this.#subject.slice(this.start, this.end)
  }

  captures(): (string | number)[] {
    return this.#captures.map(({ start, end }) => {
      if (end === UNFINISHED) raise('unfinished capture')
      return end === POSITION ? start + 1 : this.#subject.slice(start, end)
    })
  }

  capturesOrText(): (string | number)[] {
    return this.#captures.length === 0 ? [this.text] : this.captures()
  }

  /** Matches the rest of the pattern and returns the offset where the match ends. */
  #match(from: number, firstItem: number): number {
    const pattern = this.#pattern
    let at = from
    let item = firstItem
    execution.charge(1)
    while (item < pattern.length) {
      const special = this.#matchSpecial(at, item)
      if (special !== undefined) return special
      const end = this.#classEnd(item)
      const quantifier = pattern[end]
      if (quantifier === '-') return this.#matchLazily(at, item, end)
      if (quantifier === '*' || quantifier === '+' || quantifier === '?')
        return this.#matchGreedily(at, item, end)
      if (!this.#matchesClass(at, item, end)) return NO_MATCH
      at++
      item = end
    }
    return at
  }

  /** Returns undefined if the item is an ordinary character class. */
  #matchSpecial(at: number, item: number): number | undefined {
    const character = this.#pattern[item]
    const next = this.#pattern.charAt(item + 1)
    if (character === '(') return this.#openCapture(at, item, next === ')')
    if (character === ')') return this.#closeCapture(at, item)
    if (character === '$' && next === '') return at === this.#subject.length ? at : NO_MATCH
    if (character !== '%') return undefined
    if (next === 'b') return this.#matchBalanced(at, item + 2)
    if (next === 'f') return this.#matchFrontier(at, item + 2)
    return next >= '0' && next <= '9' ? this.#matchBackReference(at, item + 1) : undefined
  }

  #matchGreedily(at: number, item: number, end: number): number {
    const quantifier = this.#pattern[end]
    const most = quantifier === '?' ? 1 : this.#subject.length
    let count = 0
    while (count < most && this.#matchesClass(at + count, item, end)) count++
    for (; count >= (quantifier === '+' ? 1 : 0); count--) {
      const result = this.#match(at + count, end + 1)
      if (result !== NO_MATCH) return result
    }
    return NO_MATCH
  }

  #matchLazily(from: number, item: number, end: number): number {
    for (let at = from; ; at++) {
      const result = this.#match(at, end + 1)
      if (result !== NO_MATCH || !this.#matchesClass(at, item, end)) return result
    }
  }

  #openCapture(at: number, item: number, isPosition: boolean): number {
    if (this.#captures.length === CAPTURES_MAX) raise('too many captures')
    this.#captures.push({ start: at, end: isPosition ? POSITION : UNFINISHED })
    const result = this.#match(at, item + (isPosition ? 2 : 1))
    if (result === NO_MATCH) this.#captures.pop()
    return result
  }

  #closeCapture(at: number, item: number): number {
    const capture =
      this.#captures.findLast(({ end }) => end === UNFINISHED) ?? raise('invalid pattern capture')
    capture.end = at
    const result = this.#match(at, item + 1)
    if (result === NO_MATCH) capture.end = UNFINISHED
    return result
  }

  #matchBalanced(from: number, item: number): number {
    const opening = this.#pattern[item]
    const closing = this.#pattern[item + 1] ?? raise('unbalanced pattern')
    if (this.#subject[from] !== opening) return NO_MATCH
    for (let at = from + 1, depth = 1; at < this.#subject.length; at++) {
      execution.charge(1)
      if (this.#subject[at] === closing) depth--
      else if (this.#subject[at] === opening) depth++
      if (depth === 0) return this.#match(at + 1, item + 2)
    }
    return NO_MATCH
  }

  #matchFrontier(at: number, item: number): number {
    if (this.#pattern[item] !== '[') raise("missing '[' after '%f' in pattern")
    const end = this.#classEnd(item)
    const isInside = (offset: number) => this.#isInSet(this.#subject[offset] ?? '\0', item, end)
    return !isInside(at - 1) && isInside(at) ? this.#match(at, end) : NO_MATCH
  }

  #matchBackReference(at: number, item: number): number {
    const capture = this.#captures[Number(this.#pattern[item]) - 1]
    if (capture === undefined || capture.end === UNFINISHED) raise('invalid capture index')
    if (capture.end === POSITION) return NO_MATCH
    const text = this.#subject.slice(capture.start, capture.end)
    execution.chargeBytes(text.length)
    return this.#subject.slice(at, at + text.length) === text
      ? this.#match(at + text.length, item + 1)
      : NO_MATCH
  }

  #classEnd(item: number): number {
    const pattern = this.#pattern
    if (pattern[item] === '%') {
      return item + 1 < pattern.length ? item + 2 : raise("malformed pattern (ends with '%')")
    }
    if (pattern[item] !== '[') return item + 1
    let end = item + (pattern[item + 1] === '^' ? 2 : 1)
    do {
      execution.charge(1)
      if (end >= pattern.length) raise("malformed pattern (missing ']')")
      end += pattern[end] === '%' ? 2 : 1
    } while (pattern[end] !== ']')
    return end + 1
  }

  #matchesClass(at: number, item: number, end: number): boolean {
    execution.charge(1)
    const character = this.#subject[at]
    if (character === undefined) return false
    const head = this.#pattern[item]
    if (head === '%') return isInClass(character, this.#pattern.charAt(item + 1))
    return head === '[' ? this.#isInSet(character, item, end) : head === '.' || head === character
  }

  #isInSet(character: string, item: number, end: number): boolean {
    const pattern = this.#pattern
    const isComplement = pattern[item + 1] === '^'
    for (let member = item + (isComplement ? 2 : 1); member < end - 1; member++) {
      execution.charge(1)
      const low = pattern.charAt(member)
      if (low === '%') {
        if (isInClass(character, pattern.charAt(++member))) return !isComplement
        continue
      }
      if (pattern[member + 1] === '-' && member + 2 < end - 1) member += 2
      if (low <= character && character <= pattern.charAt(member)) return !isComplement
    }
    return isComplement
  }
}

function isInClass(character: string, letter: string): boolean {
  return CLASSES.get(letter)?.[character.charCodeAt(0)] ?? character === letter
}
