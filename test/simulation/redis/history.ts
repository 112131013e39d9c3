import type { PlainReply } from '../../support/redis/plain-reply.ts'
import type { ModelCall, ModelState } from './model.ts'

export interface Recorded {
  readonly call: ModelCall
  /** Whether the call's first key is the second key of the state. */
  readonly isSwapped: boolean
  readonly calledAt: number
  /** Both are undefined if the call may take effect at any later time, or never. */
  returnedAt?: number
  reply?: PlainReply
}

const STATES_MAX = 500_000

/**
 * Searches for an order of the calls that respects real time and explains every reply (Wing and
 * Gong, with memoization). `history` must be sorted by `calledAt`. Describes the problem if there
 * is no such order.
 */
export function checkHistory(history: readonly Recorded[]): string | undefined {
  const seen = new Set<string>()
  let shortest = history
  const search = (rest: readonly Recorded[], state: ModelState): boolean => {
    const firstReturn = Math.min(...rest.map(({ returnedAt }) => returnedAt ?? Infinity))
    if (firstReturn === Infinity) return true
    const name = `${rest.map(({ calledAt }) => calledAt)} ${textOf(state)}`
    if (seen.has(name) || seen.size >= STATES_MAX) return false
    seen.add(name)
    if (rest.length < shortest.length) shortest = rest
    return rest.some((next, at) => {
      const after = next.calledAt < firstReturn ? stateAfter(next, state) : undefined
      return after !== undefined && search(rest.toSpliced(at, 1), after)
    })
  }
  if (search(history, [[], []])) return undefined
  if (seen.size >= STATES_MAX) return `the search gave up after ${STATES_MAX} states`
  const lines = history.map((recorded) => {
    const { call, calledAt, returnedAt = '?', reply = '?' } = recorded
    const mark = shortest.includes(recorded) ? '!' : ' '
    return `${mark} ${calledAt}-${returnedAt} ${textOf(call.commands)} = ${textOf(reply)}`
  })
  return `no order of the commands explains the replies:\n${lines.join('\n')}`
}

/** Returns undefined if the call cannot have had its reply in this state. */
function stateAfter(
  { call, isSwapped, reply }: Recorded,
  state: ModelState
): ModelState | undefined {
  const [first, second] = [[...state[0]], [...state[1]]]
  const expected = isSwapped ? call.apply(second, first) : call.apply(first, second)
  const actual = reply === undefined ? expected : (call.normalize?.(reply) ?? reply)
  return JSON.stringify(actual) === JSON.stringify(expected) ? [first, second] : undefined
}

/** Leaves out the padding of elements. */
function textOf(value: PlainReply): string {
  return Array.isArray(value) ? `[${value.map(textOf).join(' ')}]` : `${value}`.trimEnd()
}
