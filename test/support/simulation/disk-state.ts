import { Malformed, utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { StoreId } from '../../../src/base/protocol/ids.ts'
import { decodeRecord } from '../../../src/base/protocol/keys/record.ts'
import { LOG_END_KEY, readRecord } from '../../../src/core/runtime/node-records.ts'
import { DATA_PREFIX } from '../../../src/core/state/rows/row-keys.ts'
import { IntegrityCheck } from '../../../src/core/state/saved-state/integrity-check.ts'
import { logPositionOf } from '../../../src/core/state/saved-state/meta.ts'
import {
  GROUP_POINTER,
  groupOfPointerKey,
  POINTERS,
  prefixRange,
  statePrefix,
  subKeyOf
} from '../../../src/core/storage/layout/store-keys.ts'
import { recordsAfter } from '../../../src/core/storage/log/damaged-records.ts'
import {
  HEADER_BYTES,
  type RecordHeader,
  RecordReader
} from '../../../src/core/storage/log/log-records.ts'
import type { DiskImage } from '../../../src/testing/simulation/disk.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { durableValue } from './durable-values.ts'

const SEGMENT = /^log-\d+\.segment$/

interface DiskIdentity {
  readonly storeId: StoreId
  readonly clusterId: string
  readonly bootCount: number
}

/** The bytes [from, to) of a file. */
export interface FileRange {
  readonly name: string
  readonly from: number
  readonly to: number
}

/** An expired key must be deleted within this time, half of which is a margin for clock skew. */
const EXPIRY_DELAY_MS_MAX = 10_000

export function identityOf(image: DiskImage): DiskIdentity | undefined {
  const bytes = image.get('identity.json')
  if (bytes === undefined) return undefined
  return JSON.parse(utf8Text(bytes) ?? '') as DiskIdentity
}

export function isMember({ disk }: SimulatedNode): boolean {
  const identity = identityOf(disk.image())
  return identity !== undefined && identity.clusterId !== ''
}

export function logEnd(image: DiskImage): number {
  return lastHeader(image)?.sequence ?? 0
}

/**
 * Returns the byte ranges of the log in which the node must detect corruption.
 * - `recorded`: ranges that the state store lists as durable.
 * - `unrecorded`: later ranges, except the newest batch. A further crash can hide corruption there.
 */
export function verifiableRanges(node: SimulatedNode): {
  readonly recorded: readonly FileRange[]
  readonly unrecorded: readonly FileRange[]
} {
  const [durable = 0] = readRecord(node.store, LOG_END_KEY, 1) ?? []
  const image = node.disk.image()
  const newest = lastHeader(image)?.batch ?? 0
  const recorded: FileRange[] = []
  const unrecorded: FileRange[] = []
  for (const [name, bytes] of segmentsOf(image)) {
    let end = 0
    let to = 0
    for (const [offset, { sequence, length }] of records(bytes)) {
      if (sequence <= durable) end = offset + length
      else if (sequence < newest) to = offset + length
    }
    if (end > 0) recorded.push({ name, from: 0, to: end })
    if (to > end) unrecorded.push({ name, from: end, to })
  }
  return { recorded, unrecorded }
}

export interface StoredRecord {
  readonly name: string
  readonly offset: number
  readonly header: RecordHeader
  readonly payload: Uint8Array
}

/**
 * The intact records whose damage a later batch would tell from a torn write, even after a crash.
 */
export function syncedRecords({ disk }: Pick<SimulatedNode, 'disk'>): readonly StoredRecord[] {
  const durable = new Map(disk.list().map((name) => [name, disk.durable(name)]))
  const newest = lastHeader(durable)?.batch ?? 0
  return [...segmentsOf(durable)].flatMap(([name, bytes]) =>
    [...records(bytes)].flatMap(([offset, header]) => {
      const payload = bytes.subarray(offset + HEADER_BYTES, offset + header.length)
      return header.sequence < newest ? [{ name, offset, header, payload }] : []
    })
  )
}

const lastHeader = (image: DiskImage): RecordHeader | undefined =>
  [...segmentsOf(image).values()].flatMap((bytes) => [...records(bytes)]).at(-1)?.[1]

function segmentsOf(image: DiskImage): Map<string, Uint8Array> {
  return new Map([...image].filter(([name]) => SEGMENT.test(name)).sort())
}

/** Yields the valid records with their offsets, up to a torn end. */
function* records(bytes: Uint8Array): Generator<readonly [number, RecordHeader]> {
  const reader = new RecordReader(bytes)
  let last = 0
  for (let at = 0; at < bytes.length;) {
    let header = reader.at(at)
    if (header === undefined || (last > 0 && header.sequence !== last + 1)) {
      const later = [...recordsAfter(reader, at, [last + 1, Number.POSITIVE_INFINITY])]
      if (later[0] === undefined || !later.some(([, { batch }]) => batch > last + 1)) return
      at = later[0][0]
      header = later[0][1]
    }
    yield [at, header]
    at += header.length
    last = header.sequence
  }
}

/**
 * Checks that the store holds every hosted group intact, at the index that the flusher reports, and
 * no other group. Call this between the end of a flush and the start of the next.
 */
export function storeProblem({ name, server, store, disk }: SimulatedNode): string | undefined {
  if (server === undefined) return `${name} is down`
  const { nodeReplicas, flusher, log } = server.services
  let entries = 0
  const found = new Map<number, number>()
  for (const [key, value] of store.all(POINTERS)) {
    const group = groupOfPointerKey(key)
    const { generation, live } = GROUP_POINTER.decode(value)
    const state = store.all(prefixRange(statePrefix(group, generation)))
    entries += state.length
    if (!live) continue
    const check = new IntegrityCheck()
    try {
      const time = nodeReplicas.get(group)?.clock.peek() ?? 0
      for (const [stateKey, row] of state) {
        const record = durableValue(disk, stateKey, row)
        const at = subKeyOf(stateKey)
        check.add(at, record)
        const { expiresAt = time } = at[0] === DATA_PREFIX[0] ? decodeRecord(record) : {}
        if (expiresAt < time - EXPIRY_DELAY_MS_MAX) {
          return (
            `${name}, group ${group}: a key is still stored although it expired ` +
            `${time - expiresAt} ms ago`
          )
        }
      }
      found.set(group, logPositionOf(check.finish()).index)
    } catch (error) {
      if (!(error instanceof Malformed)) throw error
      return `${name}, group ${group}: ${error.message}`
    }
  }
  const logged = log.groups().flatMap(({ group, replica }) => (replica === 0 ? [] : [group]))
  const left =
    [...found.keys()].find((group) => nodeReplicas.get(group) === undefined) ??
    logged.find((group) => nodeReplicas.getLog(group) === undefined)
  if (left !== undefined) return `${name} has data of group ${left} but no replica`
  for (const replica of nodeReplicas.logs()) {
    const { group } = replica
    const [stored, expected] = [found.get(group) ?? 0, flusher.durableIndex(replica)]
    if (stored !== expected)
      return `${name} stores group ${group} at index ${stored}; expected ${expected}`
  }
  const all = store.all(prefixRange(Uint8Array.of(1))).length
  return all === entries ? undefined : `${name}: ${all - entries} entries belong to no group`
}
