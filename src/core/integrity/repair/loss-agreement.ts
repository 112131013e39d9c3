import type { Coroutine } from '../../../base/platform/coroutine.ts'
import { crc32 } from '../../../base/platform/crc32.ts'
import type { StateWrite } from '../../../base/platform/state-store.ts'
import { ByteWriter, compareBytes, equalBytes } from '../../../base/protocol/bytes.ts'
import { HASH_BYTES } from '../../../base/protocol/keys/record.ts'
import type { LostValue } from '../../state/rows/quarantine.ts'
import { hasValidHash } from '../../state/rows/record-hash.ts'
import { keyText } from '../../state/rows/row-keys.ts'
import type { FlushedRows } from '../../storage/cache/flushed-rows.ts'
import type { Peer } from './peer.ts'

/*
 * No checksum proves the head of a damaged small record, so replicas could replace it in different
 * ways. If it is damaged on all members, they agree on one head:
 *
 * 1. Each member overwrites its row with a proposal. It can then never read the record again, even
 *    if its read errors were temporary.
 * 2. A member that sees the proposals of all members, or a decision, stores that decision.
 *
 * Layout: head of a record · stage u8 · CRC-32 of the row key and the preceding bytes. The head
 * begins with the hash of the lost record, so the row still counts as that damaged record.
 */
const PROPOSED = 1
const DECIDED = 2
const TRAILER_BYTES = 5
/** So many small records fit into one reply. */
const KEYS_PER_QUERY = 32

interface StoredHead {
  readonly head: Uint8Array
  readonly stage: number
}

function encodeHead(rowKey: Uint8Array, { head, stage }: StoredHead): Uint8Array {
  const writer = new ByteWriter(head.length + TRAILER_BYTES).raw(head).u8(stage)
  return writer.u32(crc32(writer.written, crc32(rowKey))).finish()
}

function decodeHead(rowKey: Uint8Array, row: Uint8Array): StoredHead | undefined {
  const stored = { head: row.slice(0, -TRAILER_BYTES), stage: row.at(-TRAILER_BYTES) ?? 0 }
  return equalBytes(encodeHead(rowKey, stored), row) ? stored : undefined
}

/** The head on which all members have agreed, if the stored row has one. */
export function agreedHead(rows: FlushedRows, rowKey: Uint8Array): Uint8Array | undefined {
  const row = rows.get(rowKey)
  const stored = row && decodeHead(rowKey, row.value)
  return stored?.stage === DECIDED ? stored.head : undefined
}

/**
 * Takes the next step for each of `values`, whose heads are this replica's proposals. `peers` must
 * be all other members. Returns the number of decisions that it has stored.
 */
export function* agreeOnHeads(
  rows: FlushedRows,
  peers: readonly Peer[],
  values: readonly LostValue[]
): Coroutine<number> {
  let decisions = 0
  for (let at = 0; at < values.length; at += KEYS_PER_QUERY) {
    const chunk = values.slice(at, at + KEYS_PER_QUERY)
    const keys = chunk.map(({ rowKey }) => rowKey)
    const replies: ReadonlyMap<string, Uint8Array>[] = []
    for (const peer of peers) {
      const reply = yield* peer('values', keys)
      replies.push(new Map(reply?.map(([key, row]) => [keyText(key), row])))
    }
    const writes: StateWrite[] = []
    for (const value of chunk) {
      const { rowKey } = value
      const others = replies.map((reply) => reply.get(keyText(rowKey)))
      const next = nextStep(value, rows.get(rowKey)?.value, others)
      if (next !== undefined) writes.push({ key: rowKey, value: encodeHead(rowKey, next) })
      if (next?.stage === DECIDED) decisions++
    }
    yield* rows.write(writes)
  }
  return decisions
}

function nextStep(
  { rowKey, head }: LostValue,
  own: Uint8Array | undefined,
  others: readonly (Uint8Array | undefined)[]
): StoredHead | undefined {
  if (head === undefined || own === undefined) return undefined
  const isSameLoss = (row: Uint8Array | undefined): row is Uint8Array =>
    row !== undefined &&
    !hasValidHash(rowKey, row) &&
    equalBytes(row.subarray(0, HASH_BYTES), head.subarray(0, HASH_BYTES))
  const stored = others.filter(isSameLoss).flatMap((row) => decodeHead(rowKey, row) ?? [])
  const decision = stored.find(({ stage }) => stage === DECIDED)
  if (decision !== undefined) return decision
  if (!others.every(isSameLoss)) return undefined
  const proposal = decodeHead(rowKey, own)
  // Another member may decide only on a proposal that is durable, so this one takes two steps too.
  if (proposal === undefined) return { head, stage: PROPOSED }
  if (stored.length < others.length) return undefined
  return { head: mostCommon([proposal, ...stored].map((one) => one.head)), stage: DECIDED }
}

/** The result does not depend on the order of `heads`. */
function mostCommon(heads: readonly Uint8Array[]): Uint8Array {
  const countOf = (head: Uint8Array): number => heads.filter((one) => equalBytes(one, head)).length
  return heads.toSorted((a, b) => countOf(b) - countOf(a) || compareBytes(a, b))[0] as Uint8Array
}
