import fs from 'node:fs'
import path from 'node:path'
import type { Disk } from '../base/platform/disk.ts'
import type { Logger } from '../base/platform/logger.ts'
import { utf8Text } from '../base/protocol/bytes.ts'
import { isKeyPair } from '../base/transport/mesh/libp2p-host.ts'
import { readIdentity, readMap } from '../core/mesh/identity/identity.ts'
import { UnusableData } from '../core/runtime/unusable-data.ts'
import { attempt } from '../core/storage/disk/file-errors.ts'
import { replaceFile } from '../core/storage/disk/files.ts'
import { flipBit } from '../core/storage/disk/flipped-bit.ts'
import { KEY_FILE } from './open-storage.ts'

type Check = (bytes: Uint8Array) => boolean

const isMap = passes(readMap)
const isIdentity = passes(readIdentity)
/** The first format of the identity has no checksum that could confirm a correction. */
const hasChecksum: Check = (bytes) => !/"format": 1\b/.test(utf8Text(bytes) ?? '')

const FILES: readonly (readonly [name: string, isIntact: Check, isConfirmed?: Check])[] = [
  [KEY_FILE, isKeyPair],
  ['log/identity.json', isIdentity, hasChecksum],
  ['log/cluster-map', isMap],
  ['log/founding-map', isMap]
]

/**
 * Corrects a flipped bit in the key, the identity or a map of the directory `data`, which must be
 * locked. The readers of these files report heavier damage. Throws DiskFault.
 */
export function correctNodeFiles(data: string, logger: Logger): void {
  for (const [name, isIntact, isConfirmed = () => true] of FILES) {
    const file = path.join(data, name)
    if (!fs.existsSync(file)) continue
    const bytes = attempt(`read ${file}`, () => fs.readFileSync(file))
    if (isIntact(bytes) || !flipUntil(bytes, () => isIntact(bytes) && isConfirmed(bytes))) continue
    attempt(`write ${file}`, () => replaceFile(file, bytes))
    logger.log('error', 'flipped bit corrected', { file })
  }
}

/** Tries each bit, and leaves the first one flipped that satisfies `isRight`. */
function flipUntil(bytes: Uint8Array, isRight: () => boolean): boolean {
  for (let bit = 0; bit < 8 * bytes.length; bit++) {
    flipBit(bytes, bit)
    if (isRight()) return true
    flipBit(bytes, bit)
  }
  return false
}

function passes(read: (disk: Pick<Disk, 'size' | 'read'>) => unknown): Check {
  return (bytes) => {
    try {
      read({ size: () => bytes.length, read: () => bytes })
      return true
    } catch (error) {
      if (error instanceof UnusableData) return false
      throw error
    }
  }
}
