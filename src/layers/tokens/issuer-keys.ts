import type { CryptoKey } from 'jose'
import { assert } from '../../base/platform/assert.ts'
import { utf8 } from '../../base/protocol/bytes.ts'
import { fromBase64Url } from '../../client/auth/base64url.ts'
import { pkcs8Of } from '../../client/auth/token.ts'

const HMAC = { name: 'HMAC', hash: 'SHA-256' }
const LABEL = 'keymesh/1/issuer'

/**
 * Derives an Ed25519 key pair from the secret of a user's token. The cluster stores the public key
 * and the secret's hash, and neither yields the private key.
 */
export async function issuerKeysOf(
  secret: Uint8Array
): Promise<{ readonly privateKey: CryptoKey; readonly publicKey: Uint8Array }> {
  const { subtle } = crypto
  const hmacKey = await subtle.importKey('raw', new Uint8Array(secret), HMAC, false, ['sign'])
  const seed = new Uint8Array(await subtle.sign(HMAC, hmacKey, new Uint8Array(utf8(LABEL))))
  const privateKey = await subtle.importKey('pkcs8', pkcs8Of(seed), 'Ed25519', true, ['sign'])
  const { x } = await subtle.exportKey('jwk', privateKey)
  const publicKey = x === undefined ? undefined : fromBase64Url(x)
  assert(publicKey !== undefined, 'the exported private key lacks its public key')
  return { privateKey, publicKey }
}
