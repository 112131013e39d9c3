import { probe } from '../../../base/platform/code-probe.ts'
import { crc32 } from '../../../base/platform/crc32.ts'
import { type Disk, DiskFault } from '../../../base/platform/disk.ts'
import { free } from '../../../base/platform/large-buffers.ts'
import type { StateStore } from '../../../base/platform/state-store.ts'
import { ByteReader, ByteWriter, Malformed } from '../../../base/protocol/bytes.ts'
import { extensible, u32, type ValueOf, varint } from '../../../base/protocol/encoding/layout.ts'
import { struct } from '../../../base/protocol/encoding/struct.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { META_KEY } from '../../state/rows/row-keys.ts'
import type { Location } from '../layout/reference.ts'
import { stateKey, statePrefix } from '../layout/store-keys.ts'
import { type GroupLocations, LocationCache, type LocationCacheOptions } from './location-cache.ts'

/*
 * The file of saved locations has a header, and then entries that each begin with their kind (u8)
 * and group. Numbers are varints, except for hashes and checksums, which are u32.
 *
 *   header   format u8 · hash seed
 *   TABLE    generation · length · the table as it is in memory
 *   SET      hash of the key · file · offset · length
 *   DELETE   hash of the key
 *   META     CRC-32 of the group's meta row
 *   DROP
 *
 * Its record in the store has the length and the CRC-32 of the part that is valid. The record can
 * outlive a damaged earlier batch, and a replay of the log would then read its own future. So a
 * table counts only if its last META matches the meta row, which every flush of the group changes.
 */
export const LOCATION_FILE = 'locations'
const FORMAT = 2
const TABLE = 1
const SET = 2
const DELETE = 3
const META = 4
const DROP = 5
/** The file is read whole, unless it stems from a node with this many times the memory. */
const SIZE_FACTOR_MAX = 4

export type ValidPart = ValueOf<typeof VALID_PART>
export const VALID_PART = extensible(struct({ length: varint, checksum: u32 }))

export interface SavedTable {
  /** It is no longer in use if the cache has another object for the group, or none. */
  readonly table: GroupLocations
  /** Its size when it was saved. */
  readonly bytes: number
}

interface RestoredLocations {
  readonly cache: LocationCache
  readonly tables: Map<GroupId, SavedTable>
  readonly valid: ValidPart
}

export const metaKeyOf = (group: GroupId, { generation }: GroupLocations): Uint8Array =>
  stateKey(statePrefix(group, generation), META_KEY)

export class LocationEntries {
  readonly #writer = new ByteWriter()

  get bytes(): Uint8Array {
    return this.#writer.written
  }

  header(hashSeed: number): void {
    this.#writer.u8(FORMAT).u32(hashSeed >>> 0)
  }

  /** The words of the table must follow. */
  table(group: GroupId, { generation, words }: GroupLocations): void {
    this.#writer.u8(TABLE).varint(group).varint(generation).varint(words.byteLength)
  }

  change(group: GroupId, hash: number, at: Location | undefined): void {
    const writer = this.#writer.u8(at === undefined ? DELETE : SET).varint(group)
    writer.u32(hash >>> 0)
    if (at !== undefined) writer.varint(at.file).varint(at.offset).varint(at.length)
  }

  meta(group: GroupId, row: Uint8Array | undefined): void {
    this.#writer.u8(META).varint(group).u32(checksumOf(row))
  }

  drop(group: GroupId): void {
    this.#writer.u8(DROP).varint(group)
  }
}

/** Returns undefined unless the file matches `record`. */
export function readLocationFile(
  disk: Disk,
  rows: Pick<StateStore, 'get'>,
  record: Uint8Array,
  options: LocationCacheOptions
): RestoredLocations | undefined {
  let space: Uint8Array | undefined
  try {
    const valid = VALID_PART.decode(record)
    if (valid.length > Math.min(disk.size(LOCATION_FILE), SIZE_FACTOR_MAX * options.bytesMax))
      return undefined
    space = new Uint8Array(valid.length)
    const bytes = disk.read(LOCATION_FILE, 0, valid.length, space)
    const input = new ByteReader(bytes)
    if (crc32(bytes) !== valid.checksum || input.u8() !== FORMAT) return undefined
    const cache = new LocationCache({ ...options, hashSeed: input.u32() })
    const { tables, metas } = replay(input, cache)
    for (const [group, { table }] of tables)
      if (checksumOf(rows.get(metaKeyOf(group, table))) !== metas.get(group)) cache.clear(group)
    probe('storage: saved locations are restored')
    return { cache, tables, valid }
  } catch (error) {
    // The references in the store have the same locations.
    if (error instanceof Malformed || error instanceof DiskFault) return undefined
    throw error
  } finally {
    if (space !== undefined) free(space)
  }
}

function replay(input: ByteReader, cache: LocationCache) {
  const tables = new Map<GroupId, SavedTable>()
  const metas = new Map<GroupId, number>()
  while (input.remaining > 0) {
    const kind = input.u8()
    const group = input.varint()
    if (kind === SET) cache.updateByHash(group, input.u32() | 0, readLocation(input))
    else if (kind === DELETE) cache.updateByHash(group, input.u32() | 0, undefined)
    else if (kind === META) metas.set(group, input.u32())
    else if (kind === TABLE) {
      const generation = input.varint()
      const table = { generation, words: new Int32Array(new Uint8Array(input.bytes()).buffer) }
      tables.set(group, { table, bytes: table.words.byteLength })
      cache.restore(group, table)
    } else if (kind === DROP) {
      tables.delete(group)
      cache.clear(group)
    } else throw new Malformed(`a saved location has the unknown kind ${kind}`)
  }
  return { tables, metas }
}

const readLocation = (input: ByteReader): Location => ({
  file: input.varint(),
  offset: input.varint(),
  length: input.varint()
})

const checksumOf = (row: Uint8Array | undefined): number => (row ? crc32(row) : 0)
