import { createHash } from 'node:crypto'
import type { IncomingHttpHeaders } from 'node:http'
import { invalid } from '../../../base/protocol/errors.ts'

/**
 * Yields `body`, and fails at its end unless it matches Content-MD5 (RFC 1864) and Content-Digest
 * (RFC 9530), if the request has these headers.
 */
export async function* verifyDigests(
  body: AsyncIterable<Uint8Array>,
  headers: IncomingHttpHeaders
): AsyncGenerator<Uint8Array> {
  const expected = expectedDigests(headers)
  const hashes = new Map(expected.keys().map((algorithm) => [algorithm, createHash(algorithm)]))
  for await (const piece of body) {
    for (const hash of hashes.values()) hash.update(piece)
    yield piece
  }
  for (const [algorithm, hash] of hashes) {
    const actual = hash.digest('base64')
    if (actual === expected.get(algorithm)) continue
    const header = algorithm === 'md5' ? 'Content-MD5' : 'Content-Digest'
    throw invalid(`${header} does not match the body, whose ${algorithm} in base64 is ${actual}`)
  }
}

function expectedDigests(headers: IncomingHttpHeaders): Map<string, string> {
  const { 'content-md5': md5, 'content-digest': list } = headers
  const members = String(list ?? '').matchAll(/\b(sha-256|sha-512)=:([^:]*):/g)
  const digests = new Map(members.map(([, algorithm = '', digest = '']) => [algorithm, digest]))
  if (list !== undefined && digests.size === 0) {
    throw invalid('Content-Digest must be sha-256=:BASE64: or sha-512=:BASE64:')
  }
  return md5 === undefined ? digests : digests.set('md5', String(md5))
}
