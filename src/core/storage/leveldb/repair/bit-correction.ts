import fs from 'node:fs'
import path from 'node:path'
import { utf8 } from '../../../../base/protocol/bytes.ts'
import { CRC_32C, flipBit, isSingleBit, locateFlippedBit } from '../../disk/flipped-bit.ts'
import {
  checksumOf,
  FRAGMENT_HEADER_BYTES,
  LOG_BLOCK_BYTES,
  unmasked
} from '../formats/file-formats.ts'
import { fixed32At } from '../formats/little-endian.ts'
import {
  beginsRecord,
  type Checked,
  checkedPartOf,
  fragmentBytes,
  isIntactFragment
} from '../formats/log-fragments.ts'

// Corrects single flipped bits in LevelDB's files by their checksums. The rows are verified
// afterwards, so a wrong correction is found like the damage itself.

const CHECKSUM_BYTES = 4
const LENGTH_BITS = 16
const SECTOR_BYTES = 512

/** Changes one bit of `stored` or `bytes`, and returns true, if that makes them match. */
function correct({ stored, bytes }: Checked): boolean {
  const [claimed, computed] = [fixed32At(stored, 0), checksumOf(bytes)]
  if (isSingleBit(claimed ^ computed)) {
    flipBit(stored, 31 - Math.clz32(claimed ^ computed))
    return true
  }
  const bit = locateFlippedBit(CRC_32C, unmasked(claimed) ^ unmasked(computed), bytes.length)
  if (bit !== undefined) flipBit(bytes, bit)
  return bit !== undefined
}

/** Corrects a damaged block of a table, with its trailer, in place. Returns whether it could. */
export const correctBlock = (block: Uint8Array): boolean =>
  correct({ stored: block.subarray(-CHECKSUM_BYTES), bytes: block.subarray(0, -CHECKSUM_BYTES) })

/**
 * Returns a corrected copy of a write-ahead log or a manifest, or undefined if there is nothing to
 * correct. It stops at the first fragment with heavier damage.
 */
export function correctedRecords(original: Uint8Array): Uint8Array | undefined {
  const file = new Uint8Array(original)
  let isCorrected = false
  /** The start of a corrected fragment that a power cut may have torn instead. */
  let doubtfulAt: number | undefined
  for (let at = 0; at + FRAGMENT_HEADER_BYTES <= file.length;) {
    const blockEnd = at - (at % LOG_BLOCK_BYTES) + LOG_BLOCK_BYTES
    const rest = file.subarray(at, blockEnd)
    const isIntact = isIntactFragment(rest)
    if (!isIntact && !correctFragment(rest)) break
    const end = at + fragmentBytes(rest)
    // Each record is synced before the next one is written.
    if (beginsRecord(rest) && doubtfulAt !== undefined)
      [isCorrected, doubtfulAt] = [true, undefined]
    if (!isIntact && hasEmptySector(file, at, end)) doubtfulAt ??= at
    else if (!isIntact) isCorrected = true
    at = blockEnd - end < FRAGMENT_HEADER_BYTES ? blockEnd : end
  }
  if (doubtfulAt !== undefined) file.set(original.subarray(doubtfulAt), doubtfulAt)
  return isCorrected ? file : undefined
}

/** The checksum does not cover the length, so each bit of that is tried. */
function correctFragment(rest: Uint8Array): boolean {
  for (let bit = 8 * CHECKSUM_BYTES; bit < 8 * CHECKSUM_BYTES + LENGTH_BITS; bit++) {
    flipBit(rest, bit)
    if (isIntactFragment(rest)) return true
    flipBit(rest, bit)
  }
  const part = checkedPartOf(rest)
  return part !== undefined && correct(part)
}

function hasEmptySector(file: Uint8Array, start: number, end: number): boolean {
  const first = Math.ceil(start / SECTOR_BYTES) * SECTOR_BYTES
  for (let at = first; at + SECTOR_BYTES <= end; at += SECTOR_BYTES) {
    if (file.subarray(at, at + SECTOR_BYTES).every((byte) => byte === 0)) return true
  }
  return false
}

/**
 * Yields the name and the corrected contents of each file other than a table that has a flipped
 * bit. Throws the errors of the file system.
 */
export function* correctedFiles(directory: string): Generator<readonly [string, Uint8Array]> {
  const names = fs.readdirSync(directory)
  const read = (name: string): Uint8Array => fs.readFileSync(path.join(directory, name))
  const manifests = names.filter((name) => /^MANIFEST-\d+$/.test(name))
  for (const name of [...manifests, ...names.filter((one) => /^\d+\.log$/.test(one))]) {
    const contents = correctedRecords(read(name))
    if (contents !== undefined) yield [name, contents]
  }
  // CURRENT has no checksum. LevelDB deletes the old manifest once CURRENT names the new one.
  if (!names.includes('CURRENT') || manifests.length !== 1) return
  const expected = utf8(`${manifests[0]}\n`)
  const stored = read('CURRENT')
  const differences = expected.map((byte, i) => byte ^ (stored[i] ?? 0)).filter(Boolean)
  if (differences.length === 1 && isSingleBit(differences[0] as number)) yield ['CURRENT', expected]
}
