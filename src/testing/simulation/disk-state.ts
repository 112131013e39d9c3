import { Malformed, utf8Text } from '../../base/protocol/bytes.ts'
import type { StoreId } from '../../base/protocol/ids.ts'
import { LOG_END_KEY, readRecord } from '../../core/server/data/records/node-records.ts'
import { IntegrityCheck } from '../../core/state/integrity-check.ts'
import { decodeRecord } from '../../core/state/keys.ts'
import { logPositionOf } from '../../core/state/meta.ts'
import { DATA_PREFIX } from '../../core/state/row-keys.ts'
import { RecordReader } from '../../core/storage/log/log-records.ts'
import {
  decodePointer,
  groupOfPointerKey,
  POINTERS,
  prefixRange,
  statePrefix,
  subKeyOf
} from '../../core/storage/store-keys.ts'
import type { DiskImage } from './disk.ts'
import { durableValue } from './durable-values.ts'
import type { SimulatedNode } from './node.ts'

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
  let last = 0
  for (const bytes of segmentsOf(image).values()) {
    for (const [sequence] of records(bytes)) last = sequence
  }
  return last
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
  const newest = newestBatch(image)
  const recorded: FileRange[] = []
  const unrecorded: FileRange[] = []
  for (const [name, bytes] of segmentsOf(image)) {
    let end = 0
    let to = 0
    for (const [sequence, at] of records(bytes)) {
      if (sequence <= durable) end = at
      else if (sequence < newest) to = at
    }
    if (end > 0) recorded.push({ name, from: 0, to: end })
    if (to > end) unrecorded.push({ name, from: end, to })
  }
  return { recorded, unrecorded }
}

function newestBatch(image: DiskImage): number {
  let newest = 0
  for (const bytes of segmentsOf(image).values()) {
    for (const [, , batch] of records(bytes)) newest = batch
  }
  return newest
}

function segmentsOf(image: DiskImage): Map<string, Uint8Array> {
  return new Map([...image].filter(([name]) => SEGMENT.test(name)).sort())
}

/** Yields sequence number, end offset and batch of each record, up to the first gap. */
function* records(bytes: Uint8Array): Generator<readonly [number, number, number]> {
  const reader = new RecordReader(bytes)
  let last: number | undefined
  for (let at = 0; ; ) {
    const header = reader.at(at)
    if (header === undefined || (last !== undefined && header.sequence !== last + 1)) return
    at += header.length
    last = header.sequence
    yield [header.sequence, at, header.batch]
  }
}

/**
 * Checks that the store holds every hosted group intact, at the index that the flusher reports, and
 * no other group. Call this between the end of a flush and the start of the next.
 */
export function storeProblem({ name, server, store, disk }: SimulatedNode): string | undefined {
  if (server === undefined) return `${name} is down`
  const { host, flusher, log } = server.services
  let entries = 0
  const found = new Map<number, number>()
  for (const [key, value] of store.all(POINTERS)) {
    const group = groupOfPointerKey(key)
    const { generation, live } = decodePointer(value)
    const state = store.all(prefixRange(statePrefix(group, generation)))
    entries += state.length
    if (!live) continue
    const check = new IntegrityCheck()
    try {
      const time = host.get(group)?.clock.peek() ?? 0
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
    [...found.keys()].find((group) => host.get(group) === undefined) ??
    logged.find((group) => host.getLog(group) === undefined)
  if (left !== undefined) return `${name} has data of group ${left} but no replica`
  for (const replica of host.logs()) {
    const { group } = replica
    const [stored, expected] = [found.get(group) ?? 0, flusher.durableIndex(replica)]
    if (stored !== expected)
      return `${name} stores group ${group} at index ${stored}; expected ${expected}`
  }
  const all = store.all(prefixRange(Uint8Array.of(1))).length
  return all === entries ? undefined : `${name}: ${all - entries} entries belong to no group`
}
