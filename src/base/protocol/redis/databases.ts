import { startsWith, utf8 } from '../bytes.ts'
import { bytes, count, list, maybe, varint } from '../encoding/layout.ts'
import { type UnionOf, variant } from '../encoding/union.ts'
import { KEY } from '../keys/operation.ts'
import { SWEEP_BATCH_MAX } from '../limits.ts'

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

export const SECTION_CODECS = {
  /** Makes all keys of the sections absent at once. Their rows are deleted later. */
  'flush-sections': variant(68, { sections: list(SECTIONS, count(SECTIONS - 1)) }),
  /** One step of a pass over old keys; see `RedisDatabases`. It is idempotent. */
  'sweep-sections': variant(69, {
    /** The step is ignored unless the pass still has this floor and this cursor. */
    pass: varint,
    floor: varint,
    cursor: bytes(),
    keys: list(SWEEP_BATCH_MAX, KEY),
    /** The next cursor, or undefined at the end. */
    next: maybe(bytes())
  })
}

type SectionOperation = UnionOf<typeof SECTION_CODECS>
export type FlushSections = Extract<SectionOperation, { type: 'flush-sections' }>
export type SweepSections = Extract<SectionOperation, { type: 'sweep-sections' }>
