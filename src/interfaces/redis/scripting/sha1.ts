import { sha1 } from '@noble/hashes/legacy.js'
import { toBytes } from '../../../client/redis/byte-string.ts'
import type { ByteString } from '../../../client/redis/reply.ts'
import { execution } from '../lua/execution.ts'

const CHUNK_BYTES = 65_536

/** Hashes in chunks, so that a script can be stopped in between. */
export function sha1Hex(text: ByteString): string {
  const hash = sha1.create()
  for (let at = 0; at < text.length; at += CHUNK_BYTES) {
    hash.update(toBytes(text.slice(at, at + CHUNK_BYTES)))
    execution.check()
  }
  return Buffer.from(hash.digest()).toString('hex')
}
