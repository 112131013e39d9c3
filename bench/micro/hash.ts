import { utf8 } from '../../src/base/protocol/bytes.ts'
import { hash64, partitionOf } from '../../src/base/protocol/partitioning.ts'
import { hashItem, MultisetHash } from '../../src/core/state/rows/multiset-hash.ts'
import { checksum } from '../../src/core/storage/log/log-records.ts'
import { repeated, type Section, timed, type Work } from './measure.ts'

// The key hash, the state digest and the log checksum.

const KEY = utf8('bench/012345')

function digest(bytes: number): Work {
  const record = new Uint8Array(bytes).fill(0x61)
  const sum = new MultisetHash()
  return repeated(`add a record of ${bytes} bytes to the digest`, () => {
    sum.add(hashItem(KEY, record, 0))
    return sum
  })
}

function check(bytes: number): Work {
  const data = new Uint8Array(bytes).fill(0x61)
  return repeated(`checksum of ${bytes} bytes`, () => checksum(data))
}

export function hashSections(seconds: number): Section[] {
  const works = [
    repeated('hash of a key', () => hash64(KEY)),
    repeated('partition of a key', () => partitionOf(KEY, 64)),
    ...[120, 1_024, 65_536].map(digest),
    ...[260, 65_536].map(check)
  ]
  return [timed('Hashes: a key of 12 bytes', works, seconds)]
}
