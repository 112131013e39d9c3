import { isError } from '../../base/platform/errors.ts'
import { shareClasses } from '../../base/protocol/copies.ts'
import { describeValue } from '../../client/codecs.ts'

const CAUSES_MAX = 8
const ERROR_LENGTH_MAX = 2_000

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
export const summaryOf = (error: unknown): string =>
  shorten(isError(error) || typeof error === 'string' ? String(error) : describeValue(error))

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
