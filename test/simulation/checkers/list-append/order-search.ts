import type { Transaction } from '../../../support/checkers/list-append/transactions.ts'

/**
 * Decides strict serializability by trying every order, as a reference for `checkListAppend` on
 * small histories. Failed transactions are excluded; unknown transactions are optional.
 */
export function hasStrictOrder(history: readonly Transaction[]): boolean {
  return extend(
    new Map(),
    history.filter(({ outcome }) => outcome !== 'failed')
  )
}

type Lists = ReadonlyMap<string, readonly string[]>

function extend(lists: Lists, left: readonly Transaction[]): boolean {
  const acknowledged = left.filter(({ outcome }) => outcome === 'ok')
  if (acknowledged.length === 0) return true
  const soonest = Math.min(...acknowledged.map(({ returned }) => Number(returned)))
  return left.some((one) => {
    const after = one.called <= soonest ? apply(lists, one) : undefined
    return (
      after !== undefined &&
      extend(
        after,
        left.filter((other) => other !== one)
      )
    )
  })
}

/** Returns the lists after the transaction, or undefined if its reads do not match. */
function apply(before: Lists, { steps }: Transaction): Lists | undefined {
  const lists = new Map(before)
  for (const step of steps) {
    const list = lists.get(step.key) ?? []
    if (step.type === 'append') lists.set(step.key, [...list, step.element])
    else if (list.join() !== step.elements.join()) return undefined
  }
  return lists
}
