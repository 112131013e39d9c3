import type { StateStore, StateWrite } from '../../base/platform/state-store.ts'
import { ByteReader, ByteWriter, concatBytes, Malformed } from '../../base/protocol/bytes.ts'
import { StoreDamaged } from '../storage/errors.ts'
import { checksum } from '../storage/log/log-records.ts'

/*
 * Records in the state store that belong to the node, not to a group. Flushes write them.
 *
 * - `00 'd'`: the durable sequence number of the log at the time of the flush
 * - `00 'c'`: cluster time, wall clock, boot id and uptime
 * - `00 'e'`: the version of the history's settings up to which deleted values are erased
 * - `00 'n' storeId`: unused; release 0.1.0 kept the boots of its peers here
 *
 * A value consists of varints followed by the CRC-32 (u32) of the key and the varints.
 */
export const LOG_END_KEY: Uint8Array = Uint8Array.of(0x00, 0x64)
export const CLOCK_KEY: Uint8Array = Uint8Array.of(0x00, 0x63)
export const ERASED_KEY: Uint8Array = Uint8Array.of(0x00, 0x65)
const CRC_BYTES = 4

export function recordWrite(key: Uint8Array, numbers: readonly number[]): StateWrite {
  const writer = new ByteWriter()
  for (const number of numbers) writer.varint(number)
  const body = writer.finish()
  const crc = new ByteWriter(CRC_BYTES).u32(checksum(concatBytes([key, body]))).finish()
  return { key, value: concatBytes([body, crc]) }
}

/** Returns the `count` numbers stored under `key`, or undefined. Throws DiskFault. */
export function readRecord(
  store: Pick<StateStore, 'get'>,
  key: Uint8Array,
  count: number
): readonly number[] | undefined {
  const value = store.get(key)
  if (value === undefined) return undefined
  try {
    const body = value.subarray(0, Math.max(0, value.length - CRC_BYTES))
    const crc = new ByteReader(value.subarray(body.length)).u32()
    if (crc !== checksum(concatBytes([key, body]))) throw new Malformed('checksum mismatch')
    const reader = new ByteReader(body)
    const numbers = Array.from({ length: count }, () => reader.varint())
    reader.end()
    return numbers
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    throw new StoreDamaged("this node's metadata in the state store is damaged", {
      cause: error
    })
  }
}
