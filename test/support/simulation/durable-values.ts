import { StateDamaged } from '../../../src/core/state/rows/damage.ts'
import { isReference } from '../../../src/core/storage/layout/reference.ts'
import { readValue } from '../../../src/core/storage/values/value-files.ts'
import type { SimulatedDisk } from '../../../src/testing/simulation/disk.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'

/** The value of a stored row. If it is in a value file, it must be able to survive a power loss. */
export function durableValue(disk: SimulatedDisk, key: Uint8Array, row: Uint8Array): Uint8Array {
  if (!isReference(row)) return row
  const read = (name: string, offset: number, length: number): Uint8Array =>
    disk.durable(name).subarray(offset, offset + length)
  try {
    return readValue({ read }, key, row)
  } catch (error) {
    if (!(error instanceof StateDamaged)) throw error
    throw new Violation(`group ${error.group}: a row's value is not durable: ${error.reason}`)
  }
}
