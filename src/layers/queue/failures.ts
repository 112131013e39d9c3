import { isError } from '../../base/platform/errors.ts'
import { shareClasses } from '../../base/platform/package-copies.ts'
import { describeValue } from '../../client/codecs/codecs.ts'

const CAUSES_MAX = 8
const ERROR_LENGTH_MAX = 2_000
const FIELDS_MAX = 12
const DEPTH_MAX = 4
/** These come first, and may be inherited, like the status of a `Response`. */
const MAIN_FIELDS = ['name', 'code', 'status', 'statusText', 'message']
/** The errors of HTTP and database clients include their requests and settings. */
const SECRET_FIELD = /authorization|cookie|header|password|secret|token|api.?key/i

/**
 * A handler throws this to make its job a dead letter without further attempts.
 * @example
 * if (response.status === 404) throw new PermanentError('the customer does not exist')
 */
export class PermanentError extends Error {
  override name = 'PermanentError'
}

shareClasses({ PermanentError })

const shorten = (text: string): string => text.slice(0, ERROR_LENGTH_MAX).toWellFormed()

/** Describes anything that a handler may throw. */
export function summaryOf(error: unknown): string {
  try {
    return shorten(typeof error === 'string' ? error : describe(error, []))
  } catch {
    return 'an object that throws when it is read'
  }
}

/** Unlike JSON, it is bounded, and handles cycles, bigints and nested errors. */
function describe(value: unknown, parents: readonly unknown[]): string {
  if (typeof value === 'string') return JSON.stringify(shorten(value))
  if (typeof value === 'function') return 'a function'
  if (typeof value !== 'object' || value === null || isError(value)) return String(value)
  if (parents.length === DEPTH_MAX || parents.includes(value) || ArrayBuffer.isView(value))
    return describeValue(value)
  const inner = (part: unknown): string => shorten(describe(part, [...parents, value]))
  const list = <P>(parts: P[], format: (part: P) => string): string =>
    parts.slice(0, FIELDS_MAX).map(format).join(', ') + (parts.length > FIELDS_MAX ? ', …' : '')
  if (Symbol.iterator in value && ('length' in value || 'size' in value))
    return `[${list([...(value as Iterable<unknown>)], inner)}]`
  const names = new Set([...MAIN_FIELDS.filter((name) => name in value), ...Object.keys(value)])
  if (names.size === 0 && 'toString' in value && !`${value}`.startsWith('[object '))
    return `${value}`
  const field = (name: string): string =>
    `${name}: ${SECRET_FIELD.test(name) ? '…' : inner(Reflect.get(value, name))}`
  return `{${list([...names], field)}}`
}

/** The stacks of an error and its causes, among which are the parts of an AggregateError. */
export function stackOf(error: unknown): string | undefined {
  if (!isError(error)) return undefined
  const chain = new Set<unknown>([error])
  for (const link of chain) {
    if (!isError(link)) continue
    const parts = 'errors' in link && Array.isArray(link.errors) ? link.errors : []
    for (const cause of [link.cause, ...parts.slice(0, CAUSES_MAX)])
      if (cause !== undefined && chain.size <= CAUSES_MAX) chain.add(cause)
  }
  return Array.from(chain, ownStackOf).join('\nCaused by: ')
}

/** Only V8 begins a stack with the message. A long message must not displace the frames. */
function ownStackOf(error: unknown): string {
  if (!isError(error) || typeof error.stack !== 'string') return summaryOf(error)
  const frames = error.stack.replace(`${error}\n`, '')
  return `${summaryOf(error)}\n${shorten(frames)}`
}
