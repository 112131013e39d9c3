import type { KeyRange, StateStore } from '../../../base/platform/state-store.ts'
import { ByteReader, ByteWriter, concatBytes, putU32, u32At } from '../../../base/protocol/bytes.ts'
import {
  converted,
  extensible,
  u8,
  u32,
  type ValueOf
} from '../../../base/protocol/encoding/layout.ts'
import { transientSlab } from '../../../base/protocol/encoding/slab.ts'
import { struct } from '../../../base/protocol/encoding/struct.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { KEY_BYTES_MAX } from '../../../base/protocol/limits.ts'
import { keyAfter } from '../../../base/protocol/reads/scan.ts'
import { DATA_PREFIX } from '../../state/rows/row-keys.ts'

/*
 * Keys of the state store. Integers are big-endian u32, so that they sort numerically.
 *
 *   00 'v'                       the cluster version, which determines the formats in use
 *   00 'p' group                 pointer: generation u32, then 01 if live or 00 if dropped
 *   00 'g' group generation      marks a generation as stale: unfinished, replaced or dropped
 *   00 'i' file key              the key has or had its value in that value file
 *   00 'k' ...                   an entry of the key index (index/index-keys.ts)
 *   00 'y'                       how far that index is built
 *   00 'l' file                  the live bytes of that value file (values/live-records.ts)
 *   00 's'                       the valid part of the saved locations (values/location-file.ts)
 *   01 group generation sub-key  a record of the group's state machine
 */
export type Generation = number

export const VERSION_KEY: Uint8Array = Uint8Array.of(0x00, 0x76)
/**
 * Any write may use the formats of this version, whatever the version of the cluster. So it is
 * stored before anything else, and locks older builds out.
 */
export const WRITTEN_VERSION_MIN = 6
const POINTER = 0x70
const STALE = 0x67
const VALUE_INDEX = 0x69
const LIVE_BYTES = 0x6c
export const PREFIX_BYTES = 9

export type Pointer = ValueOf<typeof GROUP_POINTER>
export const GROUP_POINTER = extensible(
  struct({ generation: u32, live: converted(u8, (byte) => byte === 1, Number) })
)

export const pointerKey = (group: GroupId): Uint8Array =>
  new ByteWriter(6).u8(0).u8(POINTER).u32(group).finish()

export const staleMarkerKey = (group: GroupId, generation: Generation): Uint8Array =>
  new ByteWriter(10).u8(0).u8(STALE).u32(group).u32(generation).finish()

export function valueIndexKey(file: number, key: Uint8Array): Uint8Array {
  const indexKey = transientSlab.allocate(6 + key.length)
  indexKey[0] = 0
  indexKey[1] = VALUE_INDEX
  putU32(indexKey, 2, file)
  indexKey.set(key, 6)
  return indexKey
}

export const liveBytesKey = (file: number): Uint8Array =>
  new ByteWriter(6).u8(0).u8(LIVE_BYTES).u32(file).finish()

export const keyOfValueIndexKey = (key: Uint8Array): Uint8Array => key.subarray(6)

export const fileOfValueIndexKey = (key: Uint8Array): number =>
  new ByteReader(key.subarray(2)).u32()

export const valueIndexRange = (file: number): KeyRange =>
  prefixRange(valueIndexKey(file, Uint8Array.of()))

export const VALUE_INDEX_PREFIX: Uint8Array = Uint8Array.of(0x00, VALUE_INDEX)
export const KEY_INDEX_PREFIX: Uint8Array = Uint8Array.of(0x00, 0x6b)
export const INDEX_PROGRESS_KEY: Uint8Array = Uint8Array.of(0x00, 0x79)
export const SAVED_LOCATIONS_KEY: Uint8Array = Uint8Array.of(0x00, 0x73)
export const POINTERS: KeyRange = prefixRange(Uint8Array.of(0x00, POINTER))
export const STALE_MARKERS: KeyRange = prefixRange(Uint8Array.of(0x00, STALE))

export const groupOfPointerKey = (key: Uint8Array): GroupId => new ByteReader(key.subarray(2)).u32()

export function readStaleMarkerKey(key: Uint8Array): readonly [GroupId, Generation] {
  const input = new ByteReader(key.subarray(2))
  return [input.u32(), input.u32()]
}

export const statePrefix = (group: GroupId, generation: Generation): Uint8Array =>
  new ByteWriter(PREFIX_BYTES).u8(1).u32(group).u32(generation).finish()

export function groupOfStateKey(key: Uint8Array): GroupId | undefined {
  if (key[0] !== 1 || key.length < PREFIX_BYTES) return undefined
  const [, a = 0, b = 0, c = 0, d = 0] = key
  return ((a << 24) | (b << 16) | (c << 8) | d) >>> 0
}

export const generationOfStateKey = (key: Uint8Array): Generation => u32At(key, PREFIX_BYTES - 4)

/** Whether `key` is that of a user key's record. */
export const isUserKey = (key: Uint8Array): boolean =>
  key[0] === 1 && key[PREFIX_BYTES] === DATA_PREFIX[0]

/** The generation that holds the group's state. Throws DiskFault. */
export function currentGeneration(store: Pick<StateStore, 'get'>, group: GroupId): Generation {
  const pointer = store.get(pointerKey(group))
  return pointer === undefined ? 0 : GROUP_POINTER.decode(pointer).generation
}

export const ALL_STATES: KeyRange = prefixRange(Uint8Array.of(1))
/** No table has this key, so its compaction only empties the write-ahead log. */
export const AFTER_ALL_KEYS: Uint8Array = Uint8Array.of(0xff)

/** The keys of all generations of `group`. */
export const groupRange = (group: GroupId): KeyRange => ({
  gte: statePrefix(group, 0),
  lt: statePrefix(group + 1, 0)
})

export function stateKey(prefix: Uint8Array, subKey: Uint8Array): Uint8Array {
  const key = transientSlab.allocate(PREFIX_BYTES + subKey.length)
  key.set(prefix)
  key.set(subKey, PREFIX_BYTES)
  return key
}

export const subKeyOf = (key: Uint8Array): Uint8Array => key.subarray(PREFIX_BYTES)

/** All keys that start with `prefix`, which must contain a byte below 0xff. */
export function prefixRange(prefix: Uint8Array): KeyRange {
  let last = prefix.length - 1
  while (prefix[last] === 0xff) last--
  const lt = prefix.slice(0, last + 1)
  lt[last] = (lt[last] as number) + 1
  return { gte: prefix, lt }
}

/** A key right after `key` that is longer than any in use. */
export const unusedKeyAfter = (key: Uint8Array): Uint8Array =>
  concatBytes([key, new Uint8Array(3 * KEY_BYTES_MAX)])

/** The rest of a range after `key`, in the direction of the range. */
export function rangeAfter(range: KeyRange, key: Uint8Array): KeyRange {
  const { gte, lt, reverse = false, isHeadEnough } = range
  const rest = reverse ? { gte, lt: key, reverse } : { gte: keyAfter(key), lt }
  return isHeadEnough ? { ...rest, isHeadEnough } : rest
}

/** The part of `range` up to and including `last`, in the direction of the range. */
export function rangeUpTo(range: KeyRange, last: Uint8Array | undefined): KeyRange {
  if (last === undefined) return range
  return range.reverse ? { ...range, gte: last } : { ...range, lt: keyAfter(last) }
}
