import { type GroupId, groupOfPartition } from '../../base/protocol/ids.ts'
import { partitionOf } from '../../base/protocol/keys/partitioning.ts'
import { DATABASES, type Section, sectionOf } from '../../base/protocol/redis/databases.ts'
import { toBytes } from './byte-string.ts'
import type { ByteString } from './reply.ts'

/** The hidden database that holds scripts, function libraries and settings. */
export const CATALOG_DATABASE = DATABASES

/**
 * Whether a database keeps its untagged keys in a single partition or spreads them over all. This
 * is set before the first key is written, and never changes.
 */
export const PLACEMENT = { unset: '-', single: 'p', spread: 's' } as const
/** One character of PLACEMENT for each database. */
export type Placements = string
export const NO_PLACEMENTS: Placements = PLACEMENT.unset.repeat(DATABASES)

export const OVERSIZED_ADVICE =
  'a single leader serves all its keys, and they can only move together. Use several ' +
  'databases, or give keys a {tag}. If the keys are independent, run "keymesh redis database ' +
  'N --spread" on an unused database, then copy them there'

const NAMES = [...Array.from({ length: DATABASES }, (_, index) => `${index}`), 'catalog']
const HOME_PREFIXES = NAMES.map((name) => `{redis:${name}}`)
const SPREAD_PREFIXES = NAMES.map((name) => `redis:${name}:`)
const STORED_PREFIX = /^(?:\{redis:(\d|1[0-5])\}|redis:(\d|1[0-5]):)/

/** The prefix of the stored keys in the database's home partition. */
export const homePrefix = (database: number): ByteString => HOME_PREFIXES[database] as string
/** The prefix of the stored keys that are placed by their own name or hash tag. */
export const spreadPrefix = (database: number): ByteString => SPREAD_PREFIXES[database] as string

/** The prefix of the keys that count each partition's published messages. */
export const MESSAGE_COUNTERS = 'redis:messages:'

/** Permissions treat a channel as this key: subscribing reads it, and publishing writes it. */
export const channelName = (channel: ByteString): ByteString => `redis:channel:${channel}`

export interface RedisKey {
  readonly database: number
  readonly key: ByteString
}

/** Maps Redis keys to stored keys and to the groups that hold them. */
export class KeyLayout {
  readonly placements: Placements
  readonly partitions: number
  readonly #homeGroups: GroupId[] = []

  constructor(placements: Placements, partitions: number) {
    this.placements = placements
    this.partitions = partitions
  }

  isUnset(database: number): boolean {
    return this.placements[database] === PLACEMENT.unset
  }

  isSpread(database: number): boolean {
    return this.placements[database] === PLACEMENT.spread
  }

  storedKey(database: number, key: ByteString): ByteString {
    return (this.#isAtHome(database, key) ? homePrefix(database) : spreadPrefix(database)) + key
  }

  groupOf(database: number, key: ByteString): GroupId {
    if (this.#isAtHome(database, key)) return this.homeGroup(database)
    return this.groupOfStored(spreadPrefix(database) + key)
  }

  /** The sections that hold the database's keys. The first is the one without tags. */
  sectionsOf(database: number): readonly Section[] {
    if (this.isUnset(database)) return []
    return [
      sectionOf(database, this.isSpread(database) ? 'spread' : 'home'),
      sectionOf(database, 'tagged')
    ]
  }

  get groups(): readonly GroupId[] {
    return Array.from({ length: this.partitions }, (_, partition) => groupOfPartition(partition))
  }

  homeGroup(database: number): GroupId {
    this.#homeGroups[database] ??= this.#groupOfHash(homePrefix(database))
    return this.#homeGroups[database]
  }

  groupOfStored(storedKey: ByteString): GroupId {
    const home =
      storedKey[0] === '{' ? HOME_PREFIXES.findIndex((at) => storedKey.startsWith(at)) : -1
    return home < 0 ? this.#groupOfHash(storedKey) : this.homeGroup(home)
  }

  #groupOfHash(storedKey: ByteString): GroupId {
    return groupOfPartition(partitionOf(toBytes(storedKey), this.partitions))
  }

  #isAtHome(database: number, key: ByteString): boolean {
    if (this.isSpread(database)) return false
    const open = key.indexOf('{')
    return open < 0 || key.indexOf('}', open) <= open + 1 || database === CATALOG_DATABASE
  }
}

/**
 * The inverse of `KeyLayout.storedKey`. Returns undefined for a key outside the numbered Redis
 * databases.
 */
export function redisKeyOf(storedKey: ByteString): RedisKey | undefined {
  const match = STORED_PREFIX.exec(storedKey)
  if (match === null) return undefined
  return { database: Number(match[1] ?? match[2]), key: storedKey.slice(match[0].length) }
}

export function arePlacements(text: string): boolean {
  return text.length === DATABASES && /^[-ps]*$/.test(text)
}
