import { constants, deflateRawSync } from 'node:zlib'
import { concatBytes } from '../../../base/protocol/bytes.ts'

/** The size of a block, which is what LevelDB compresses at a time. */
const SAMPLE_BYTES = 4_096
const SAMPLED_VALUES_MAX = 8
/** Values that shrink less take more space in the tables, whose compactions need copies. */
const RATIO_MAX = 2 / 3

/** Whether the values would take much less space in LevelDB's tables. It tries a sample. */
export function areCompressible(values: readonly Uint8Array[]): boolean {
  const count = Math.min(values.length, SAMPLED_VALUES_MAX)
  const sample = concatBytes(
    Array.from({ length: count }, (_, i) =>
      (values[Math.floor((i * values.length) / count)] as Uint8Array).subarray(
        0,
        SAMPLE_BYTES / count
      )
    )
  )
  // With fixed codes, DEFLATE gains only from repetitions, as LevelDB's Snappy does.
  const { length } = deflateRawSync(sample, { level: 1, strategy: constants.Z_FIXED })
  return length <= RATIO_MAX * sample.length
}
