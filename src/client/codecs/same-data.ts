import { builtinTypeOf, equalBytes } from '../../base/protocol/bytes.ts'
import { isPlain } from './codecs.ts'

/**
 * Compares two decoded values by content. The order of an object's properties does not matter.
 * Instances of other than built-in classes always differ, because they may have private fields.
 */
export function isSameData(a: unknown, b: unknown, paired = new Map<object, object>()): boolean {
  if (typeof a !== 'object' || typeof b !== 'object' || !a || !b) return Object.is(a, b)
  if (a instanceof Uint8Array && b instanceof Uint8Array) return equalBytes(a, b)
  // A value may have cycles and shared references.
  if (paired.has(a)) return paired.get(a) === b
  paired.set(a, b)
  const [first, second] = [partsOf(a), partsOf(b)]
  if (first === undefined || first.length !== second?.length) return false
  const isSamePart = (part: unknown, i: number): boolean => isSameData(part, second[i], paired)
  return builtinTypeOf(a) === builtinTypeOf(b) && first.every(isSamePart)
}

function partsOf(object: object): readonly unknown[] | undefined {
  if (isPlain(object)) return Object.entries(object).sort(([a], [b]) => (a < b ? -1 : 1))
  const type = builtinTypeOf(object)
  if (type === 'Date') return [Number(object)]
  if (type === 'RegExp') return [String(object)]
  const isCollection = /^(\w*Array|Map|Set)$/.test(type)
  return isCollection ? [...(object as Iterable<unknown>)] : undefined
}
