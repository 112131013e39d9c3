import { checksumOf, FRAGMENT, FRAGMENT_HEADER_BYTES } from './file-formats.ts'
import { fixed32At } from './little-endian.ts'

/** The parts of one buffer that belong to a checksum. */
export interface Checked {
  readonly stored: Uint8Array
  readonly bytes: Uint8Array
}

// These functions get the bytes from the start of a fragment of a LevelDB log to the end of its
// block.

export const fragmentBytes = (rest: Uint8Array): number =>
  FRAGMENT_HEADER_BYTES + (rest[4] as number) + 256 * (rest[5] as number)

export const beginsRecord = (rest: Uint8Array): boolean =>
  rest[6] === FRAGMENT.whole || rest[6] === FRAGMENT.first

export function checkedPartOf(rest: Uint8Array): Checked | undefined {
  const end = fragmentBytes(rest)
  if (end > rest.length) return undefined
  return { stored: rest, bytes: rest.subarray(FRAGMENT_HEADER_BYTES - 1, end) }
}

export function isIntactFragment(rest: Uint8Array): boolean {
  const part = checkedPartOf(rest)
  return part !== undefined && checksumOf(part.bytes) === fixed32At(rest, 0)
}
