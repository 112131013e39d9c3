import { cellOf, cellsOf, hasSameCell, isObject, isSameValue, type Row } from '../row.ts'
import { fingerprint, identifierOf, matchElements, matchValidated } from './array-matching.ts'

// Traces each part of an update's new row to the part of the stored row that it comes from.

/** A part of the stored row. */
export interface StoredValue {
  readonly value: unknown
  /**
   * What the validator makes of the value while the row is unchanged. Absent if that is unknown,
   * because the validator rejects the stored row.
   */
  readonly baseline: { readonly value: unknown } | undefined
  /** By field name or position. */
  readonly parts: ReadonlyMap<string | number, StoredValue>
}

/** A part of the new row, before validation. */
export interface InputValue {
  readonly value: unknown
  readonly origin: StoredValue | undefined
  /** The fields of `origin` that this object lacks, and that the caller may not know of. */
  readonly omitted: readonly string[]
  readonly parts: ReadonlyMap<string | number, InputValue>
}

/** Maps each object of the copy that the caller may modify to the same object of the stored row. */
export type Originals = ReadonlyMap<unknown, unknown>

const NO_PARTS: ReadonlyMap<never, never> = new Map<never, never>()

function partsOf(value: unknown): (readonly [string | number, unknown])[] {
  if (Array.isArray(value)) return [...value.entries()]
  return isObject(value) ? Object.entries(value) : []
}

export function originalsOf(copy: Row, original: Row): Originals {
  const originals = new Map<unknown, unknown>()
  const add = (part: unknown, same: unknown): void => {
    if (typeof part !== 'object' || part === null || typeof same !== 'object' || !same) return
    originals.set(part, same)
    for (const [name, inner] of partsOf(part)) add(inner, Reflect.get(same, name))
  }
  add(copy, original)
  return originals
}

/** Returns false only if `input` has every field that `stored` has, at any depth. */
export function mayOmit(stored: unknown, input: unknown): boolean {
  if (Array.isArray(stored)) {
    return stored.some((one) => typeof one === 'object') && !isSameValue(stored, input)
  }
  if (!isObject(stored) || !isObject(input)) return false
  return Object.keys(stored).some(
    (name) => !Object.hasOwn(input, name) || mayOmit(stored[name], input[name])
  )
}

/** `validated` is the validator's output for `row`, or undefined if it rejects the row. */
export function storedValueOf(row: Row, validated: unknown): StoredValue {
  return describeStored(row, validated === undefined ? undefined : { value: validated })
}

function describeStored(value: unknown, baseline: StoredValue['baseline']): StoredValue {
  if (!Array.isArray(value) && !isObject(value)) return { value, baseline, parts: NO_PARTS }
  const output = baseline?.value
  const validated = new Map<unknown, unknown>(isObject(output) ? Object.entries(output) : [])
  if (Array.isArray(value) && Array.isArray(output)) {
    for (const [i, at] of matchValidated(output, value).entries()) validated.set(at, output[i])
  }
  const parts = partsOf(value).map(
    ([name, part]) =>
      [name, describeStored(part, baseline && { value: validated.get(name) })] as const
  )
  return { value, baseline, parts: new Map(parts) }
}

export function traceInput(input: Row, stored: StoredValue, originals: Originals): InputValue {
  return new Tracer(stored, originals).trace(input, stored, true)
}

/** Stored objects that have the same fields that the validator strips. */
interface Shape {
  readonly stripped: readonly string[]
  /** `stripped` and the identifier. */
  readonly names: readonly string[]
  /** By the fingerprint of the values in `names`. */
  readonly objects: Map<string | undefined, StoredValue>
}

class Tracer {
  readonly #originals: Originals
  readonly #byValue = new Map<unknown, StoredValue>()
  readonly #shapes = new Map<string, Shape>()
  /** Guards against a cycle, which the input may have in a field that the validator strips. */
  readonly #ancestors = new Set<unknown>()

  constructor(row: StoredValue, originals: Originals) {
    this.#originals = originals
    this.#register(row)
  }

  /**
   * `replaced` is the stored value whose place `value` takes. `inherits` is false if that is too
   * uncertain to give `value` any field that it lacks.
   */
  trace(value: unknown, replaced: StoredValue | undefined, inherits: boolean): InputValue {
    if ((!Array.isArray(value) && !isObject(value)) || this.#ancestors.has(value)) {
      return { value, origin: replaced, omitted: [], parts: NO_PARTS }
    }
    const same = this.#byValue.get(this.#originals.get(value))
    const origin = same ?? this.#copiedFrom(value, replaced) ?? replaced
    const isCertain = inherits || same !== undefined
    this.#ancestors.add(value)
    const parts = Array.isArray(value)
      ? this.#traceElements(value, origin, isCertain)
      : Object.entries(value).map(
          ([name, part]) => [name, this.trace(part, origin?.parts.get(name), isCertain)] as const
        )
    this.#ancestors.delete(value)
    // A field that is missing from the very object that the caller was given has been deleted.
    const old = inherits && same === undefined && isObject(value) ? origin?.value : undefined
    const omitted = Object.keys(isObject(old) ? old : {}).filter((n) => !Object.hasOwn(value, n))
    return { value, origin, omitted, parts: new Map<string | number, InputValue>(parts) }
  }

  #traceElements(elements: readonly unknown[], origin: StoredValue | undefined, inherits: boolean) {
    const old: readonly unknown[] = Array.isArray(origin?.value) ? origin.value : []
    const positions = new Map(old.map((one, at) => [one, at]))
    const known = elements.map((one) =>
      this.#originals.has(one) ? positions.get(this.#originals.get(one)) : undefined
    )
    const matching = matchElements(elements, old, known)
    const isOneForOne = elements.length === old.length
    const used = new Set(matching)
    const holders = Map.groupBy(old.filter(isObject), (one) => identityOf(one))
    return Array.from(elements, (element, i) => {
      const at = matching[i] ?? (isOneForOne && !used.has(i) ? i : -1)
      const before = old[at]
      const isSame =
        !isObject(element) ||
        (isObject(before) && isSameElement(element, before, holders.get(identityOf(before))))
      return [i, this.trace(element, origin?.parts.get(at), inherits && isSame)] as const
    })
  }

  /**
   * Recognizes a copy of an object from elsewhere in the row by its identifier and the fields that
   * the validator strips, which the caller can have only from there.
   */
  #copiedFrom(value: unknown, replaced: StoredValue | undefined): StoredValue | undefined {
    if (!isObject(value)) return undefined
    const old = replaced?.value
    for (const { stripped, names, objects } of this.#shapes.values()) {
      if (!stripped.every((name) => Object.hasOwn(value, name))) continue
      if (isObject(old) && stripped.every((name) => hasSameCell(old, value, name))) continue
      const source = objects.get(fingerprint(cellsOf(value, names)))
      if (source !== undefined) return source
    }
    return undefined
  }

  #register(stored: StoredValue): void {
    const { value, baseline, parts } = stored
    if (parts === NO_PARTS) return
    this.#byValue.set(value, stored)
    for (const part of parts.values()) this.#register(part)
    const output = baseline?.value
    if (!isObject(value) || !isObject(output)) return
    const stripped = Object.keys(value).filter((name) => cellOf(output, name) === undefined)
    if (stripped.length === 0) return
    const names = [identifierOf(value), ...stripped]
    const shape = this.#shapes.get(JSON.stringify(names)) ?? { stripped, names, objects: new Map() }
    this.#shapes.set(JSON.stringify(names), shape)
    shape.objects.set(fingerprint(cellsOf(value, names)), stored)
  }
}

const identityOf = (object: Row) => fingerprint(cellOf(object, identifierOf(object)))

/** `namesakes` are the stored elements with the identifier of `stored`. */
function isSameElement(element: Row, stored: Row, namesakes: readonly Row[] = []): boolean {
  const names = namesakes.length === 1 ? [identifierOf(stored)] : Object.keys(element)
  return names.every((name) => hasSameCell(element, stored, name))
}
