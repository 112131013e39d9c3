import { assert } from '../../platform/assert.ts'
import { Malformed } from '../bytes.ts'
import type { Codec } from '../commands/operation-codec.ts'
import { type Coding, constant, type Layout, layout, type ValueOf } from './layout.ts'
import { type Flat, type ObjectOf, type Part, Steps } from './struct.ts'

/** One member of a union: a tag byte, and then the parts of a struct. */
export interface Variant<T> {
  /** It must never change. */
  readonly tag: number
  readonly parts: readonly Part[]
  /** Never set. */
  readonly value?: T
}

/** The members of a union by their names. A Codec is one that is written by hand. */
type Variants = Readonly<Record<string, Variant<unknown> | Codec<unknown>>>

/** The type of a union whose field `Key` has the name of the variant. */
export type UnionOf<Table, Key extends string = 'type'> = {
  [Name in keyof Table]: Table[Name] extends Variant<infer T>
    ? Flat<Record<Key, Name> & T>
    : ValueOf<Table[Name]>
}[keyof Table]

export interface Union<T, Name> extends Layout<T> {
  /** The name of the variant that has this tag. */
  readonly nameOf: (tag: number) => Name | undefined
}

export const variant = <Parts extends readonly Part[]>(
  tag: number,
  ...parts: Parts
): Variant<ObjectOf<Parts>> => ({ tag, parts })

/** One of several objects, which their field `key` tells apart. */
export function union<Key extends string, Table extends Variants>(
  key: Key,
  variants: Table,
  unknown: (tag: number) => string
): Union<UnionOf<Table, Key>, keyof Table> {
  const byName = new Map<unknown, Codec<unknown>>()
  const byTag = new Array<Codec<unknown> | undefined>(256).fill(undefined)
  const names = new Array<string | undefined>(256).fill(undefined)
  for (const [name, member] of Object.entries(variants)) {
    const codec = 'parts' in member ? codecOf(member, { [key]: constant(name) }) : member
    byName.set(name, codec)
    for (const tag of codec.tags) {
      assert(names[tag] === undefined, `${names[tag]} and ${name} both have the tag ${tag}`)
      byTag[tag] = codec
      names[tag] = name
    }
  }
  // A constant name is much faster to look up, and nearly all unions use this one.
  const codecFor = (value: unknown) =>
    byName.get(key === 'type' ? (value as Values).type : (value as Values)[key]) as Codec<unknown>
  const whole = layout<UnionOf<Table, Key>>({
    size: (value) => codecFor(value).size(value),
    write(writer, value) {
      const codec = codecFor(value)
      const tag = codec.tagOf?.(value) ?? codec.tags[0]
      codec.write(writer.u8(tag), value, tag)
    },
    read(reader) {
      const tag = reader.u8()
      const codec = byTag[tag]
      if (codec === undefined) throw new Malformed(unknown(tag))
      return codec.read(reader, tag) as UnionOf<Table, Key>
    }
  })
  return { ...whole, nameOf: (tag) => names[tag] }
}

type Values = Record<string, unknown>

function codecOf({ tag, parts }: Variant<unknown>, name: Part): Codec<Values> {
  // The byte that the size has for the name is that of the tag.
  const steps = new Steps([name, ...parts])
  return {
    tags: [tag, ...steps.tags],
    tagOf: (value) => steps.tagOf(value) ?? tag,
    size: (value) => steps.size(value),
    write: (writer, value, actual) => steps.write(writer, value, actual),
    read: (reader, actual) => steps.read(reader, actual)
  }
}

/**
 * A version byte, and then the layout of that version, which may omit fields of T. With `mismatch`,
 * the reader rejects a value for which the writer would have chosen another version.
 */
export function versioned<T>(
  versions: Readonly<Record<number, Pick<Coding<NoInfer<T>>, 'read'>>>,
  versionOf: (value: T) => number,
  unknown: (version: number) => string,
  mismatch?: string
): Layout<T> {
  const layoutOf = (version: number) => versions[version] as Layout<T>
  return layout({
    size: (value) => 1 + layoutOf(versionOf(value)).size(value),
    write(writer, value) {
      const version = versionOf(value)
      layoutOf(version).write(writer.u8(version), value)
    },
    read(reader) {
      const version = reader.u8()
      if (!(version in versions)) throw new Malformed(unknown(version))
      const value = layoutOf(version).read(reader)
      if (mismatch && versionOf(value) !== version) throw new Malformed(mismatch)
      return value
    }
  })
}
