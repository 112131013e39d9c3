import { execution } from '../execution.ts'
import { index, STRING_METATABLE } from '../operators.ts'
import {
  first,
  isTruthy,
  type LuaFunction,
  NO_VALUES,
  type Results,
  raise,
  Table,
  typeName,
  VALUES_MAX,
  type Value
} from '../values.ts'
import { type Arguments, library } from './arguments.ts'
import { displayText } from './base.ts'
import { format } from './format.ts'
import { Matcher } from './patterns.ts'
import { StringBuilder } from './string-builder.ts'

const PATTERN_SYNTAX = /[\^$*+?.([%-]/
/**
 * A plain search passes at most this many bytes of its pattern to `indexOf`, which cannot be
 * interrupted and takes linear time only for short patterns.
 */
const SEARCH_PREFIX_BYTES = 32

export const STRING_LIBRARY = library({
  byte: (args) => {
    const start = args.integer(1, 1)
    const text = substring(args.string(0), start, args.integer(2, start))
    if (text.length > VALUES_MAX) raise('string slice too long')
    return text.length === 1 ? text.charCodeAt(0) : [...Buffer.from(text, 'latin1')]
  },
  char: (args) => {
    const bytes = args.values.map((_, at) => {
      const byte = args.integer(at)
      return byte >= 0 && byte <= 255 ? byte : args.reject(at, 'invalid value')
    })
    return String.fromCharCode(...bytes)
  },
  find,
  format,
  gfind: matchAll,
  gmatch: matchAll,
  gsub: substitute,
  len: (args) => args.string(0).length,
  lower: (args) => switchCase(args.string(0), 'A'),
  match: (args) => {
    const matcher = new Matcher(args.string(0), args.string(1))
    return matcher.find(searchStart(args)) ? matcher.capturesOrText() : undefined
  },
  rep: (args) => {
    const text = args.string(0)
    const count = Math.max(0, args.integer(1))
    execution.chargeBytes(text.length * count)
    return text.repeat(count)
  },
  reverse: (args) => Buffer.from(args.string(0), 'latin1').reverse().toString('latin1'),
  sub: (args) => substring(args.string(0), args.integer(1), args.integer(2, -1)),
  upper: (args) => switchCase(args.string(0), 'a')
})

STRING_METATABLE.set('__index', STRING_LIBRARY)
STRING_METATABLE.freeze()

/** Positions start at 1, and negative ones count from the end. */
function absolute(position: number, text: string): number {
  return position < 0 ? Math.max(0, text.length + position + 1) : position
}

function substring(text: string, start: number, end: number): string {
  return text.slice(Math.max(0, absolute(start, text) - 1), absolute(end, text))
}

/** Flips the case of a-z if `firstLetter` is `a`, or of A-Z if it is `A`. */
function switchCase(text: string, firstLetter: string): string {
  const low = firstLetter.charCodeAt(0)
  const bytes = Buffer.from(text, 'latin1')
  for (let at = 0; at < bytes.length; at++) {
    const byte = bytes[at] as number
    if (byte >= low && byte < low + 26) bytes[at] = byte ^ 0x20
  }
  return bytes.toString('latin1')
}

function searchStart(args: Arguments): number {
  const subject = args.string(0)
  return Math.max(0, Math.min(subject.length, absolute(args.integer(2, 1), subject) - 1))
}

function find(args: Arguments): Results {
  const subject = args.string(0)
  const pattern = args.string(1)
  const from = searchStart(args)
  if (!isTruthy(args.values[3]) && PATTERN_SYNTAX.test(pattern)) {
    const matcher = new Matcher(subject, pattern)
    return matcher.find(from) ? [matcher.start + 1, matcher.end, ...matcher.captures()] : undefined
  }
  const prefix = pattern.slice(0, SEARCH_PREFIX_BYTES)
  for (let at = subject.indexOf(prefix, from); at !== -1; at = subject.indexOf(prefix, at + 1)) {
    execution.chargeBytes(pattern.length)
    if (subject.slice(at, at + pattern.length) === pattern) return [at + 1, at + pattern.length]
  }
  return undefined
}

function matchAll(args: Arguments): LuaFunction {
  // In gmatch, a leading caret is an ordinary character.
  const matcher = new Matcher(args.string(0), args.string(1).replace(/^\^/, '%^'))
  let from = 0
  return () => {
    if (!matcher.find(from)) return NO_VALUES
    from = matcher.nextOffset
    return matcher.capturesOrText()
  }
}

function substitute(args: Arguments): Results {
  const subject = args.string(0)
  const matcher = new Matcher(subject, args.string(1))
  const replace = replacer(args, matcher)
  const possible = matcher.isAnchored ? 1 : subject.length + 1
  const limit = Math.min(possible, args.integer(3, possible))
  const result = new StringBuilder()
  let copied = 0
  let count = 0
  for (let from = 0; count < limit && matcher.find(from); from = matcher.nextOffset) {
    count++
    const value = replace()
    if (!isTruthy(value)) continue
    if (typeof value !== 'string' && typeof value !== 'number')
      raise(`invalid replacement value (a ${typeName(value)})`)
    result.add(subject.slice(copied, matcher.start) + displayText(value))
    copied = matcher.end
  }
  result.add(subject.slice(copied))
  return [result.text, count]
}

function replacer(args: Arguments, matcher: Matcher): () => Value {
  const replacement = args.values[2]
  if (typeof replacement === 'function')
    return () => first(replacement(...matcher.capturesOrText()))
  if (replacement instanceof Table) return () => index(replacement, matcher.capturesOrText()[0])
  if (typeof replacement !== 'string' && typeof replacement !== 'number')
    args.reject(2, 'string/function/table expected')
  const template = args.string(2)
  return () => expand(template, matcher)
}

function expand(template: string, matcher: Matcher): string {
  const result = new StringBuilder()
  let copied = 0
  for (let at = template.indexOf('%'); at !== -1; at = template.indexOf('%', copied)) {
    const escaped = template[at + 1] ?? '\0'
    result.add(template.slice(copied, at))
    if (escaped === '0') result.add(matcher.text)
    else if (escaped < '1' || escaped > '9') result.add(escaped)
    else
      result.add(
        String(matcher.capturesOrText()[Number(escaped) - 1] ?? raise('invalid capture index'))
      )
    copied = at + 2
  }
  result.add(template.slice(copied))
  return result.text
}
