import { hasSameCell, isObject, ROW_CODEC, type Row } from '../row.ts'

// Finds out which elements of two versions of an array correspond, in nearly linear time.

/** For each element of the new array, the position of its counterpart in the old one. */
export type Matching = (number | undefined)[]

/** A value that more elements have says too little about which of them is meant. */
const HOLDERS_MAX = 8
const LATIN1 = new TextDecoder('latin1')

/** A Map key for a value. Undefined if the value cannot be stored, and so equals no stored one. */
export function fingerprint(value: unknown): string | undefined {
  try {
    return LATIN1.decode(ROW_CODEC.encode({ value }))
  } catch {
    return undefined
  }
}

/** Matches equal elements first, and then the objects that have the most fields in common. */
export function matchElements(
  elements: readonly unknown[],
  old: readonly unknown[],
  known: Matching = []
): Matching {
  const taken = new Set(known)
  const free = [...old.keys()].filter((at) => !taken.has(at))
  const equals = Map.groupBy(free.toReversed(), (at) => fingerprint(old[at]))
  equals.delete(undefined)
  const matching = Array.from(elements, (one, i) => known[i] ?? equals.get(fingerprint(one))?.pop())
  const used = new Set(matching)
  const pairs = similarPairs(
    objectsOf(elements, (i) => matching[i] === undefined),
    objectsOf(old, (at) => !used.has(at))
  )
  for (const { i, at } of pairs) {
    if (matching[i] !== undefined || used.has(at)) continue
    matching[i] = at
    used.add(at)
  }
  return matching
}

/**
 * Matches the elements that a validator returned with those that it was given. They correspond by
 * position, unless the validator has sorted or filtered them.
 */
export function matchValidated(output: readonly unknown[], input: readonly unknown[]): Matching {
  const matching = matchElements(output, input)
  const isRearranged = output.length !== input.length || !matching.includes(undefined)
  return isRearranged ? matching : [...output.keys()]
}

type Positioned = readonly [position: number, object: Row]

function objectsOf(array: readonly unknown[], isOpen: (i: number) => boolean): Positioned[] {
  return array.flatMap((one, i) => (isObject(one) && isOpen(i) ? [[i, one] as const] : []))
}

/** Returns pairs with a field in common. The most similar come first, and of those the nearest. */
function similarPairs(elements: readonly Positioned[], old: readonly Positioned[]) {
  if (elements.length === 0) return []
  const fields = old.flatMap((holder, rank) =>
    Object.entries(holder[1]).map((field) => ({ field, rank }))
  )
  const holders = Map.groupBy(fields, ({ field }) => fingerprint(field))
  const pairs = elements.flatMap(([i, element], rank) => {
    const rare = Object.entries(element)
      .map((field) => holders.get(fingerprint(field)) ?? [])
      .filter(({ length }) => length <= HOLDERS_MAX)
    const ranks = new Set([rank, ...rare.flat().map((holder) => holder.rank)])
    return [...ranks].flatMap((other) => {
      const [at, candidate] = old[other] ?? []
      if (at === undefined || candidate === undefined) return []
      const shared = Object.keys(element).filter((name) => hasSameCell(element, candidate, name))
      // The identifier outweighs all other fields.
      const isIdentified = shared.includes(identifierOf(candidate))
      const score = shared.length + (isIdentified ? Object.keys(element).length : 0)
      return score === 0 ? [] : [{ i, at, score, distance: Math.abs(rank - other) }]
    })
  })
  return pairs.sort((a, b) => b.score - a.score || a.distance - b.distance)
}

/** The field that is taken to identify an object among its like. */
export const identifierOf = (object: Row): string =>
  Object.hasOwn(object, 'id') ? 'id' : (Object.keys(object)[0] ?? '')
