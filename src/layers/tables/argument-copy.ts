import { builtinTypeOf } from '../../base/protocol/bytes.ts'
import { isObject, shallowCopy } from './row.ts'

/** It reaches the values of an `in` list, and ends the copy of a cyclic row. */
const DEPTH_MAX = 5

/** Copies a row, key or query for later use. A validator may need the class of a nested object. */
export const copyArgument = <T>(value: T): T => copyOf(shallowCopy(value), isPlain, DEPTH_MAX) as T

export const copyQuery = <T>(query: T): T => copyOf(query, () => true, DEPTH_MAX) as T

/** Also true for the objects of another realm. */
const isPlain = (value: object): boolean =>
  Object.getPrototypeOf(Object.getPrototypeOf(value) ?? value) === null

/** `structuredClone` would refuse the proxies in which some frameworks keep their state. */
function copyOf(value: unknown, isCopied: (value: object) => boolean, depth: number): unknown {
  if (typeof value !== 'object' || value === null || depth === 0) return value
  const copy = (part: unknown) => copyOf(part, isCopied, depth - 1)
  if (Array.isArray(value)) return value.map(copy)
  if (builtinTypeOf(value) === 'Date') return new Date(Number(value))
  // A Buffer's own `slice` would share its memory.
  if (builtinTypeOf(value) === 'Uint8Array') return Uint8Array.prototype.slice.call(value)
  if (!isObject(value) || !isCopied(value)) return value
  return Object.fromEntries(Object.entries(value).map(([name, part]) => [name, copy(part)]))
}
