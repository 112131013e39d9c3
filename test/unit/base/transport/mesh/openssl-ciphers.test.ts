import { pureJsCrypto } from '@chainsafe/libp2p-noise'
import { expect, test } from 'vitest'
import { seededRandom } from '../../../../../src/base/platform/random.ts'
import { preferOpenSsl } from '../../../../../src/base/transport/mesh/openssl-ciphers.ts'

test.each([0, 367, 368, 383, 384, 1_183, 1_184, 1_199, 1_200, 5_000])(
  'a record of %i bytes is sealed as the Noise library seals it, and must be authentic',
  (length) => {
    const random = seededRandom('chacha')
    const { chaCha20Poly1305Encrypt: encrypt, chaCha20Poly1305Decrypt: decrypt } = pureJsCrypto
    const crypto = { encrypt, decrypt }
    preferOpenSsl({ crypto })
    const plaintext = random.bytes(length)
    const rest = [random.bytes(12), random.bytes(32), random.bytes(32)] as const
    const sealed = crypto.encrypt(plaintext, ...rest).subarray()
    expect([...sealed]).toEqual([...encrypt(plaintext, ...rest).subarray()])
    expect([...crypto.decrypt(sealed, ...rest).subarray()]).toEqual([...plaintext])
    sealed[0] = (sealed[0] as number) ^ 1
    expect(() => crypto.decrypt(sealed, ...rest)).toThrow()
  }
)
