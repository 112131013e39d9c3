import { startsWith, utf8 } from '../bytes.ts'
import { readKey } from '../key-operation.ts'
import { SWEEP_BATCH_MAX } from '../limits.ts'
import type { Codecs } from '../operation-codec.ts'

export const DATABASES = 16

/**
 * The keys of a Redis database fall into three sections, by how they are stored: `home` keys have
 * no tag and follow `{redis:N}`, while `tagged` and `spread` keys follow `redis:N:`. A database
 * uses the tagged section and one of the others.
 */
const SECTION_KINDS = ['home', 'tagged', 'spread'] as const
export type Section = number
export const SECTIONS = DATABASES * SECTION_KINDS.length

/** The keys of all sections begin with one of these. */
export const SECTION_ROOTS = [utf8('redis:'), utf8('{redis:')] as const

/** The first byte of a hash with expiring fields, in place of the type of a paged value. */
export const EXPIRY_HEADER_MARKER = 6
export const hasExpiryHeader = (head: Uint8Array): boolean => head[0] === EXPIRY_HEADER_MARKER

const [OPEN, CLOSE, COLON, ZERO] = [0x7b, 0x7d, 0x3a, 0x30]

export const sectionOf = (database: number, kind: (typeof SECTION_KINDS)[number]): Section =>
  database * SECTION_KINDS.length + SECTION_KINDS.indexOf(kind)

export function prefixOfSection(section: Section): Uint8Array {
  const database = Math.floor(section / SECTION_KINDS.length)
  return utf8(
    section === sectionOf(database, 'home') ? `{redis:${database}}` : `redis:${database}:`
  )
}

/** Returns undefined for a stored key that no Redis command can reach. */
export function sectionOfKey(key: Uint8Array): Section | undefined {
  const isHome = key[0] === OPEN
  const root = SECTION_ROOTS[isHome ? 1 : 0]
  if (key[0] !== root[0] || !startsWith(key, root)) return undefined
  let at = root.length
  let database = (key[at++] ?? 0) - ZERO
  const second = (key[at] ?? 0) - ZERO
  if (database === 1 && second >= 0 && second < DATABASES - 10) {
    database = 10 + second
    at++
  } else if (database < 0 || database > 9) return undefined
  if (key[at] !== (isHome ? CLOSE : COLON)) return undefined
  const open = key.indexOf(OPEN, at + 1)
  const isTagged = open >= 0 && key.indexOf(CLOSE, open) > open + 1
  if (isHome) return isTagged ? undefined : sectionOf(database, 'home')
  return sectionOf(database, isTagged ? 'tagged' : 'spread')
}

/** Makes all keys of the sections absent at once. Their rows are deleted later. */
export interface FlushSections {
  readonly type: 'flush-sections'
  readonly sections: readonly Section[]
}

/** One step of a pass over old keys; see `RedisDatabases`. It is idempotent. */
export interface SweepSections {
  readonly type: 'sweep-sections'
  /** The step is ignored unless the pass still has this floor and this cursor. */
  readonly pass: number
  readonly floor: number
  readonly cursor: Uint8Array
  readonly keys: readonly Uint8Array[]
  /** The next cursor, or undefined at the end. */
  readonly next: Uint8Array | undefined
}

export const SECTION_CODECS: Codecs<FlushSections | SweepSections> = {
  'flush-sections': {
    tags: [68],
    size: () => SECTIONS + 1,
    write(writer, { sections }) {
      writer.varint(sections.length)
      for (const section of sections) writer.varint(section)
    },
    read: (reader) => ({
      type: 'flush-sections',
      sections: reader.list(SECTIONS, () => reader.count(SECTIONS - 1))
    })
  },
  'sweep-sections': {
    tags: [69],
    size: ({ cursor, keys, next }) =>
      keys.reduce((size, key) => size + key.length + 2, 24 + cursor.length + (next?.length ?? 0)),
    write(writer, { pass, floor, cursor, keys, next }) {
      writer.varint(pass).varint(floor).bytes(cursor).varint(keys.length)
      for (const key of keys) writer.bytes(key)
      writer.u8(next === undefined ? 0 : 1)
      if (next !== undefined) writer.bytes(next)
    },
    read: (reader) => ({
      type: 'sweep-sections',
      pass: reader.varint(),
      floor: reader.varint(),
      cursor: reader.bytes(),
      keys: reader.list(SWEEP_BATCH_MAX, () => readKey(reader)),
      next: reader.boolean() ? reader.bytes() : undefined
    })
  }
}
