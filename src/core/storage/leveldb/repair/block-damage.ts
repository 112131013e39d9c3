import fs from 'node:fs'
import path from 'node:path'
import type { DiskFault } from '../../../../base/platform/disk.ts'
import type { StateStore } from '../../../../base/platform/state-store.ts'
import { ByteReader, compareBytes, Malformed, startsWith } from '../../../../base/protocol/bytes.ts'
import { GROUPS_MAX } from '../../../../base/protocol/cluster/map.ts'
import type { GroupId } from '../../../../base/protocol/ids.ts'
import { type BlockKeys, StateDamaged } from '../../../state/rows/damage.ts'
import { IndexDamaged } from '../../errors.ts'
import {
  currentGeneration,
  groupOfStateKey,
  groupRange,
  KEY_INDEX_PREFIX,
  keyOfValueIndexKey,
  PREFIX_BYTES,
  pointerKey,
  statePrefix,
  VALUE_INDEX_PREFIX
} from '../../layout/store-keys.ts'
import {
  type ConfineDamage,
  type DamagedBlock,
  KEY_SUFFIX_BYTES,
  readManifest,
  type TableFile,
  uncompressed,
  withoutSuffix
} from '../formats/file-formats.ts'
import { currentManifest, fileName } from '../formats/file-names.ts'
import { fixed32At } from '../formats/little-endian.ts'
import { BlockReader } from '../formats/table-reader.ts'
import { correctBlock } from './bit-correction.ts'

/**
 * Attributes a block with a wrong checksum to the groups whose keys it holds, so that only their
 * replicas need to be repaired. That requires a block that `isSafeToRead`.
 */
export class BlockDamage {
  readonly #directory: string
  #store: Pick<StateStore, 'get'> | undefined
  /** The blocks that were attributed, each of which is reported only once. */
  readonly #known = new Set<string>()
  readonly #unreported: DiskFault[] = []
  #onDamage: ((damage: DiskFault) => void) | undefined
  /** The prefixes of the states that the running `during` has reported. */
  #latest: { readonly prefix: Uint8Array; readonly damage: StateDamaged }[] | undefined

  constructor(directory: string, store: Pick<StateStore, 'get'>) {
    this.#directory = directory
    this.#store = store
  }

  /** Confines no further damage, because nobody would record it. */
  stop(): void {
    this.#store = undefined
  }

  /** Reports the damage found so far, and all later damage at once. */
  reportTo(onDamage: (damage: DiskFault) => void): void {
    this.#onDamage = onDamage
    for (const damage of this.#unreported.splice(0)) onDamage(damage)
  }

  /** Returns the fault of `verify`, or any damage that it reported for the state that has `key`. */
  during(key: Uint8Array, verify: () => DiskFault | undefined): DiskFault | undefined {
    // The handler of a report may read the store too.
    const outer = this.#latest
    this.#latest = []
    const fault = verify() ?? this.#latest.find(({ prefix }) => startsWith(key, prefix))?.damage
    this.#latest = outer
    return fault
  }

  readonly confine: ConfineDamage = (table, damaged) => {
    const name = `${fileName(table.number, 'ldb')} at offset ${damaged.offset}`
    if (this.#known.has(name)) return true
    const block = keysOf(table, damaged)
    const store = this.#store
    const groups = store && groupsIn(store, block)
    if (store === undefined || groups === undefined) return false
    if (!isSafeToRead(this.#directory, damaged.bytes, block)) return false
    this.#known.add(name)
    if (holdsKeyIndex(block)) {
      const damage = new IndexDamaged(`${name} does not match its checksum`, block)
      if (this.#onDamage === undefined) this.#unreported.push(damage)
      else this.#onDamage(damage)
    }
    const isInUse = fs.existsSync(path.join(this.#directory, fileName(table.number, 'ldb')))
    const isCorrectable = isInUse && correctBlock(new Uint8Array(damaged.bytes))
    for (const group of groups) {
      const prefix = statePrefix(group, currentGeneration(store, group))
      this.#report(
        prefix,
        new StateDamaged(group, `${name} does not match its checksum`, { block, isCorrectable })
      )
    }
    return true
  }

  #report(prefix: Uint8Array, damage: StateDamaged): void {
    if (this.#onDamage === undefined) this.#unreported.push(damage)
    else {
      this.#latest?.push({ prefix, damage })
      this.#onDamage(damage)
    }
  }
}

export function keysOf(table: TableFile, { after, upTo }: DamagedBlock): BlockKeys {
  const largest = withoutSuffix(table.largest)
  const last = compareBytes(upTo, largest) < 0 ? upTo : largest
  return { first: Uint8Array.from(after ?? table.span.start), last: Uint8Array.from(last) }
}

/** Whether the block has only rows, or only entries of one index, and so no record of the node. */
export function holdsOnlyGroups(block: BlockKeys): boolean {
  const bounds = [block.first, block.last]
  const holdsRows = bounds.every((key) => groupAt(key) !== undefined)
  return holdsRows || bounds.every(isIndexKey) || holdsKeyIndex(block)
}

const holdsKeyIndex = ({ first, last }: BlockKeys): boolean =>
  startsWith(first, KEY_INDEX_PREFIX) && startsWith(last, KEY_INDEX_PREFIX)

/** The groups that damage to the block concerns. Undefined if it may concern the node's records. */
function groupsIn(
  store: Pick<StateStore, 'get'>,
  block: BlockKeys
): readonly GroupId[] | undefined {
  const { first, last } = block
  if (holdsKeyIndex(block)) return []
  return groupsOfRows(store, first, last) ?? groupsOfIndex(store, first, last)
}

const isIndexKey = (key: Uint8Array): boolean => startsWith(key, VALUE_INDEX_PREFIX)

/**
 * The groups that may have rows from `first` to `last`. Undefined if other records may be there.
 */
function groupsOfRows(
  store: Pick<StateStore, 'get'>,
  first: Uint8Array,
  last: Uint8Array
): readonly GroupId[] | undefined {
  const [firstGroup, lastGroup] = [groupAt(first), groupAt(last)]
  if (firstGroup === undefined || lastGroup === undefined) return undefined
  return groupsFrom(firstGroup, lastGroup).filter((group) => {
    // Earlier generations are being deleted. A later one is a snapshot that is still arriving.
    const prefix = statePrefix(group, currentGeneration(store, group))
    return compareBytes(last, prefix) >= 0 && compareBytes(first, groupRange(group).lt) < 0
  })
}

/**
 * The same for the index of the value files. Without its record, a value would be deleted with its
 * file. A repair stores such a value again, and a false record is just dropped.
 */
function groupsOfIndex(
  store: Pick<StateStore, 'get'>,
  first: Uint8Array,
  last: Uint8Array
): readonly GroupId[] | undefined {
  if (![first, last].every(isIndexKey)) return undefined
  const [from, to] = [keyOfValueIndexKey(first), keyOfValueIndexKey(last)]
  const isOneFile = from.length > 0 && startsWith(last, first.subarray(0, -from.length))
  const groups = isOneFile ? groupsOfRows(store, from, to) : undefined
  return (groups ?? groupsFrom(0, GROUPS_MAX)).filter((group) => store.get(pointerKey(group)))
}

const groupsFrom = (first: GroupId, last: GroupId): GroupId[] =>
  Array.from({ length: Math.min(last, GROUPS_MAX) - first + 1 }, (_, i) => first + i)

/** Also accepts the shortened keys of a table's index. Undefined for a key outside all groups. */
function groupAt(key: Uint8Array): GroupId | undefined {
  const padded = new Uint8Array(PREFIX_BYTES)
  padded.set(key.subarray(0, PREFIX_BYTES))
  return groupOfStateKey(padded)
}

/**
 * Whether the block is well-formed, with ascending keys within its bounds and no sequence number of
 * a future write. Otherwise a compaction would fail, would misplace the keys of other groups, or
 * would keep a row that later hides its repaired version.
 */
export function isSafeToRead(
  directory: string,
  block: Uint8Array,
  { first, last }: BlockKeys
): boolean {
  const manifest = readManifest(fs.readFileSync(path.join(directory, currentManifest(directory))))
  try {
    const contents = uncompressed(block)
    const count = contents.length < 4 ? 0 : fixed32At(contents, contents.length - 4)
    if (4 * (count + 1) > contents.length) return false
    if (count === 0) return true
    const restartAt = (i: number): number =>
      i < count ? fixed32At(contents, contents.length - 4 * (count - i + 1)) : -1
    const reader = new BlockReader().reset(contents)
    let previous = first
    let restarts = 0
    for (let offset = 0; offset < contents.length - 4 * (count + 1);) {
      // An entry begins with the number of bytes that it shares with the previous key.
      const sharedBytes = new ByteReader(contents.subarray(offset)).varint()
      const isRestart = offset === restartAt(restarts)
      if (isRestart) restarts++
      if (isRestart && sharedBytes > 0) return false
      reader.next()
      const { key, value } = reader
      if (!hasValidSuffix(key, manifest.lastSequence)) return false
      if (compareBytes(previous, withoutSuffix(key)) > 0) return false
      previous = withoutSuffix(key).slice()
      offset = value.byteOffset + value.length - contents.byteOffset
    }
    return restartAt(0) === 0 && restarts === count && compareBytes(previous, last) <= 0
  } catch (error) {
    if (error instanceof Malformed) return false
    throw error
  }
}

/** The suffix is the type of the write (0 delete, 1 put), then its number in little endian. */
function hasValidSuffix(key: Uint8Array, lastSequence: number): boolean {
  if (key.length < KEY_SUFFIX_BYTES || (key.at(-KEY_SUFFIX_BYTES) as number) > 1) return false
  const number = key.subarray(1 - KEY_SUFFIX_BYTES).reduceRight((sum, byte) => 256 * sum + byte, 0)
  return number <= lastSequence
}
