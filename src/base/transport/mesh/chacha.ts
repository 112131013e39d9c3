import { createCipheriv, createDecipheriv, getCiphers } from 'node:crypto'
import { free } from '../../platform/large-buffers.ts'
import { type NoiseFactory, TAG_BYTES } from './libp2p-internals.ts'

/*
 * The Noise library encrypts records below 1,200 bytes in WebAssembly, and larger ones with
 * OpenSSL. But OpenSSL is faster from about 350 bytes on: sealing and opening 1,199 bytes takes it
 * 14 µs instead of 33. For a larger record in one piece, the library would leave a copy to the
 * garbage collector.
 */
const BYTES_MIN = 384
const BYTES_END = 1_200
const ALGORITHM = 'chacha20-poly1305'

/** A Uint8Array or a Uint8ArrayList. */
interface Bytes {
  readonly byteLength: number
  subarray(): Uint8Array
}

type Arguments = [input: Bytes, nonce: Uint8Array, data: Uint8Array, key: Uint8Array]
type Cipher = (...args: Arguments) => Bytes

/** Bun lacks the cipher. */
export const hasNativeChaCha = (): boolean => getCiphers().includes(ALGORITHM)

export function withOpenSsl(factory: NoiseFactory): NoiseFactory {
  return (components) => {
    const encrypter = factory(components)
    preferOpenSsl(encrypter)
    return encrypter
  }
}

/** Makes a Noise encrypter use OpenSSL for records of medium size too. */
export function preferOpenSsl(encrypter: object): void {
  const ciphers = { encrypt, decrypt }
  const { crypto } = encrypter as { crypto: Record<keyof typeof ciphers, Cipher> }
  for (const name of ['encrypt', 'decrypt'] as const) {
    const [original, replacement] = [crypto[name].bind(crypto), ciphers[name]]
    crypto[name] = (...args: Arguments): Bytes => {
      const [input] = args
      const { byteLength } = input
      return byteLength >= BYTES_MIN && (byteLength < BYTES_END || input instanceof Uint8Array)
        ? replacement(...args)
        : original(...args)
    }
  }
}

function encrypt(...[input, nonce, data, key]: Arguments): Uint8Array {
  const cipher = createCipheriv(ALGORITHM, key, nonce, { authTagLength: TAG_BYTES })
  cipher.setAAD(data, { plaintextLength: input.byteLength })
  const ciphertext = cipher.update(input.subarray())
  const sealed = Buffer.concat([ciphertext, cipher.final(), cipher.getAuthTag()])
  free(ciphertext)
  return sealed
}

/** Throws if the record is not authentic. */
function decrypt(...[input, nonce, data, key]: Arguments): Uint8Array {
  const sealed = input.subarray()
  const plaintextLength = sealed.length - TAG_BYTES
  const decipher = createDecipheriv(ALGORITHM, key, nonce, {
    authTagLength: TAG_BYTES
  })
  decipher.setAAD(data, { plaintextLength })
  decipher.setAuthTag(sealed.subarray(plaintextLength))
  const plaintext = decipher.update(sealed.subarray(0, plaintextLength))
  // A stream cipher holds no bytes back, so this only verifies the tag.
  decipher.final()
  return plaintext
}
