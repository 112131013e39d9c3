import { assert } from '../../platform/assert.ts'
import type { ByteReader, ByteWriter } from '../bytes.ts'
import { constant, type Layout, layout, type Problem, reject, type ValueOf } from './layout.ts'

/** A layout of any type. */
interface SomeLayout<T = unknown> {
  readonly encode: (value: never) => Uint8Array
  readonly read: (reader: ByteReader) => T
}

/** A field that the bytes may lack. The object then lacks it too, unless it has a fallback. */
export interface Conditional<T, HasFallback extends boolean = false> {
  readonly condition: 'bit' | 'tag' | 'byte' | 'trailing' | 'test' | 'never'
  readonly layout: SomeLayout<T>
  /** The bit or the tag. */
  readonly number?: number
  readonly test?: (earlier: never) => boolean
  readonly hasFallback: HasFallback
  readonly fallback?: T
}

/** A part of a struct that is no field. */
class Marker {
  readonly kind: 'flags' | 'version' | 'rule'
  readonly number: number
  readonly problemOf: (input: never, flags: number) => Problem

  constructor(kind: Marker['kind'], number: number, problemOf: Marker['problemOf']) {
    this.kind = kind
    this.number = number
    this.problemOf = problemOf
  }
}

type Fields = Readonly<Record<string, SomeLayout | Conditional<unknown, boolean>>>

/** Named fields, a marker, or the layout of an object whose fields the struct takes over. */
export type Part = Fields | Marker | SomeLayout<object>

type FieldValue<F> = F extends Conditional<infer T, boolean> ? T : ValueOf<F>

type ObjectOfPart<P> = P extends Marker
  ? unknown
  : P extends SomeLayout<infer T>
    ? T
    : { [N in keyof P as P[N] extends Conditional<unknown> ? never : N]: FieldValue<P[N]> } & {
        [N in keyof P as P[N] extends Conditional<unknown> ? N : never]?:
          | FieldValue<P[N]>
          | undefined
      }

type Intersection<Parts> = Parts extends readonly [infer First, ...infer Others]
  ? ObjectOfPart<First> & Intersection<Others>
  : unknown

/** Shows an intersection as one object. */
export type Flat<T> = T extends unknown ? { readonly [Name in keyof T]: T[Name] } : never

export type ObjectOf<Parts> = Flat<Intersection<Parts>>

/** A byte with the bits of the fields that follow it. `problemOf` is asked about other bits. */
export const flagsByte = (
  problemOf = (byte: number): Problem => `the flags byte ${byte} has unknown bits set`
): Marker => new Marker('flags', 0, problemOf)

/** A byte that must be `version`. */
export const versionByte = (version: number, problemOf: (byte: number) => string): Marker =>
  new Marker('version', version, problemOf)

/** Takes no bytes, and rejects the earlier fields or the last `flagsByte` if there is a problem. */
export const rule = (problemOf: (earlier: never, flags: number) => Problem): Marker =>
  new Marker('rule', 0, problemOf)

/** For a conditional field without bytes. It is present if it is true. */
export const mark = constant<boolean>(true)

const conditional = <T>(
  condition: Conditional<T>['condition'],
  inner: Layout<T>,
  more?: Pick<Conditional<T>, 'number' | 'test'>
): Conditional<T> => ({ condition, layout: inner, hasFallback: false, ...more })

/** Present if the last `flagsByte` has this bit. */
export const ifBit = <T>(number: number, inner: Layout<T>) => conditional('bit', inner, { number })

/** If it is present, its `variant` has this tag instead of the usual one. */
export const ifTag = <T>(number: number, inner: Layout<T>) => conditional('tag', inner, { number })

/** Present if the earlier fields pass the test. */
export const ifFields = <T>(test: (earlier: never) => boolean, inner: Layout<T>) =>
  conditional('test', inner, { test })

/** Follows a byte that says whether it is present. */
export const optional = <T>(inner: Layout<T>) => conditional('byte', inner)

/** Present unless the input has ended. If it is absent, no later field is written. */
export const trailing = <T>(inner: Layout<T>) => conditional('trailing', inner)

/** A field of the type that is neither written nor read. */
export const notEncoded = <T>() => conditional('never', constant(undefined as T))

/** The field is `fallback` exactly if the bytes lack it. */
export const orElse = <T, Fallback>(
  field: Conditional<T>,
  fallback: Fallback
): Conditional<T | Fallback, true> => ({ ...field, hasFallback: true, fallback })

/** The object has the field even if it is undefined, but its type lets writers omit it. */
export const orUndefined = <T>(field: Conditional<T>) =>
  orElse(field, undefined) as Conditional<T, boolean> as Conditional<T>

/** A boolean in the last `flagsByte`. */
export const bit = (number: number): Conditional<boolean, true> =>
  orElse(ifBit(number, mark), false)

/** An object, whose parts are encoded in their order. */
export function struct<Parts extends readonly Part[]>(...parts: Parts): Layout<ObjectOf<Parts>> {
  const steps = new Steps(parts)
  assert(steps.tags.length === 0, 'only a variant can have a field with a tag')
  const whole = layout<Values>({
    size: (value) => steps.size(value),
    write: (writer, value) => steps.write(writer, value, 0),
    read: (reader) => steps.read(reader, 0)
  })
  stepsOfStructs.set(whole, steps)
  return whole as unknown as Layout<ObjectOf<Parts>>
}

type Values = Record<string, unknown>

/** One field or marker. All have the same properties, which keeps the loops over them fast. */
interface Step {
  readonly kind: Conditional<unknown>['condition'] | Marker['kind'] | 'always' | 'embedded'
  readonly name: string
  readonly layout: Layout<unknown>
  /** The bit, tag or version. For a flags byte, all its bits. */
  number: number
  readonly test: (earlier: Values) => boolean
  readonly problemOf: (input: number | Values, flags?: number) => Problem
  readonly hasFallback: boolean
  readonly fallback: unknown
  /** The fields of a flags byte. */
  readonly flagged: Step[]
}

/** Lets a struct take over the steps of another, which is faster than copying its result. */
const stepsOfStructs = new WeakMap<object, Steps>()

function stepOf(kind: Step['kind'], name: string, source: object): Step {
  const { layout = mark, number = 0, test, problemOf, hasFallback, fallback } = source as Step
  return { kind, name, layout, number, test, problemOf, hasFallback, fallback, flagged: [] } as Step
}

function stepsOf(part: Part): readonly Step[] {
  if (part instanceof Marker) return [stepOf(part.kind, '', part)]
  if (typeof part.read === 'function')
    return stepsOfStructs.get(part)?.all ?? [stepOf('embedded', '', { layout: part })]
  return Object.entries(part as Fields).map(([name, field]) =>
    'condition' in field
      ? stepOf(field.condition, name, field)
      : stepOf('always', name, { layout: field })
  )
}

function isPresent({ layout, fallback }: Step, value: unknown): boolean {
  return layout === mark ? Boolean(value) : value !== undefined && value !== fallback
}

/** Writes and reads the parts of a struct or a variant. */
export class Steps {
  readonly all: readonly Step[]
  /** Those of its `ifTag` fields. */
  readonly tags: readonly number[]
  readonly #tagged: readonly Step[]
  readonly #unsized: readonly Step[]
  readonly #fixedSize: number

  constructor(parts: readonly Part[]) {
    this.all = parts.flatMap(stepsOf).map((step) => ({ ...step, flagged: [] }))
    let flags: Step | undefined
    for (const step of this.all) {
      if (step.kind === 'flags') flags = step
      if (step.kind !== 'bit') continue
      assert(flags !== undefined, `the field ${step.name} follows no flags byte`)
      flags.number |= step.number
      flags.flagged.push(step)
    }
    this.#tagged = this.all.filter(({ kind }) => kind === 'tag')
    this.tags = [...new Set(this.#tagged.map(({ number }) => number))]
    this.#unsized = this.all.filter(({ layout }) => layout.fixedSize === undefined)
    // A marker takes one byte, and so does the presence of an optional field.
    this.#fixedSize = this.all.reduce((sum, { layout }) => sum + 1 + (layout.fixedSize ?? 0), 0)
  }

  /** The tag of the first `ifTag` field that is present. */
  tagOf(values: Values): number | undefined {
    for (const step of this.#tagged) if (isPresent(step, values[step.name])) return step.number
    return undefined
  }

  size(values: Values): number {
    let size = this.#fixedSize
    for (const step of this.#unsized) {
      const value = step.kind === 'embedded' ? values : values[step.name]
      if (
        step.kind === 'always' ||
        (step.kind === 'test' ? step.test(values) : isPresent(step, value))
      )
        size += step.layout.size(value)
    }
    return size
  }

  write(writer: ByteWriter, values: Values, tag: number): void {
    for (const step of this.all) {
      const { kind, layout } = step
      if (kind === 'always') layout.write(writer, values[step.name])
      else if (kind === 'flags') writer.u8(flagsOf(step, values))
      else if (kind === 'version') writer.u8(step.number)
      else if (kind === 'embedded') layout.write(writer, values)
      else if (kind !== 'rule') {
        const value = values[step.name]
        const isWritten =
          kind === 'test'
            ? step.test(values)
            : isPresent(step, value) && (kind !== 'tag' || step.number === tag)
        if (kind === 'byte') writer.u8(isWritten ? 1 : 0)
        if (isWritten) layout.write(writer, value)
        else if (kind === 'trailing') return
      }
    }
  }

  read(reader: ByteReader, tag: number): Values {
    const values: Values = {}
    let flags = 0
    for (const step of this.all) {
      const { kind, layout } = step
      if (kind === 'always') values[step.name] = layout.read(reader)
      else if (kind === 'flags') flags = readMarker(reader, step)
      else if (kind === 'version') readMarker(reader, step)
      else if (kind === 'rule') reject(step.problemOf(values, flags))
      else if (kind === 'embedded') Object.assign(values, layout.read(reader))
      else if (kind === 'bit' ? flags & step.number : follows(reader, step, values, tag))
        values[step.name] = layout.read(reader)
      else if (step.hasFallback) values[step.name] = step.fallback
    }
    return values
  }
}

function flagsOf({ flagged }: Step, values: Values): number {
  let flags = 0
  for (const step of flagged) if (isPresent(step, values[step.name])) flags |= step.number
  return flags
}

function readMarker(reader: ByteReader, { kind, number, problemOf }: Step): number {
  const byte = reader.u8()
  const isKnown = kind === 'flags' ? (byte & ~number) === 0 : byte === number
  if (!isKnown) reject(problemOf(byte))
  return byte
}

function follows(reader: ByteReader, step: Step, earlier: Values, tag: number): boolean {
  if (step.kind === 'byte') return reader.boolean()
  if (step.kind === 'trailing') return reader.remaining > 0
  if (step.kind === 'test') return step.test(earlier)
  return step.kind === 'tag' && step.number === tag
}
