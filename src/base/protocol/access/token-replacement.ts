import { ByteReader, ByteWriter } from '../bytes.ts'
import { readSecret, readToken, type StoredToken, writeToken } from './policy.ts'

/**
 * The body of the refusals on a link whose admin has just got a new token. A standby's copier can
 * read nothing else any more, and needs it to replace the token in the standby too. It has only
 * hashes and a public key, which let nobody log in. Older clients ignore it.
 */
export interface TokenReplacement {
  readonly oldHash: Uint8Array
  readonly token: StoredToken
}

/** Layout: oldHash 32 bytes · token in format 2. */
export function encodeReplacement({ oldHash, token }: TokenReplacement): Uint8Array {
  const writer = new ByteWriter().raw(oldHash)
  writeToken(writer, token, 2)
  return writer.finish()
}

/** Throws Malformed. */
export function decodeReplacement(body: Uint8Array): TokenReplacement {
  const reader = new ByteReader(body)
  return { oldHash: readSecret(reader), token: readToken(reader, 2) }
}
