import { type CipherGCMTypes, createCipheriv, createDecipheriv, getCiphers } from 'node:crypto'
import { allocateUninitialized, free, LARGE_BYTES_MIN } from '../../platform/large-buffers.ts'
import { transientSlab } from '../../protocol/encoding/slab.ts'
import {
  asEncrypter,
  type Cipher,
  LENGTH_BYTES,
  type NoiseFactory,
  TAG_BYTES
} from './libp2p-internals.ts'

/*
 * The Noise library encrypts records below 1,200 bytes in WebAssembly, and larger ones with
 * OpenSSL. But OpenSSL is faster from about 350 bytes on: sealing and opening 1,199 bytes takes it
 * 14 µs instead of 33. For a larger record in one piece, the library would leave a copy to the
 * garbage collector.
 */
const BYTES_MIN = 384
const BYTES_END = 1_200
const CHACHA = 'chacha20-poly1305'
const OPTIONS = { authTagLength: TAG_BYTES }

export const CHACHA_POLY: Cipher = cipherOf(CHACHA)
export const AES_GCM: Cipher = cipherOf('aes-256-gcm')

/** Bun lacks the cipher. */
export const hasNativeChaCha = (): boolean => getCiphers().includes(CHACHA)

export function withOpenSsl(factory: NoiseFactory): NoiseFactory {
  return (components) => {
    const encrypter = factory(components)
    preferOpenSsl(encrypter)
    return encrypter
  }
}

/** Makes a Noise encrypter use OpenSSL for records of medium size too. */
export function preferOpenSsl(encrypter: object): void {
  const { crypto } = asEncrypter(encrypter)
  for (const name of ['encrypt', 'decrypt'] as const) {
    const [original, replacement] = [crypto[name].bind(crypto), CHACHA_POLY[name]]
    crypto[name] = (...args) => {
      const [input] = args
      const { byteLength } = input
      return byteLength >= BYTES_MIN && (byteLength < BYTES_END || input instanceof Uint8Array)
        ? replacement(...args)
        : original(...args)
    }
  }
}

/** Both are stream ciphers, which hold no bytes back, so `final` only concerns the tag. */
function cipherOf(name: typeof CHACHA | 'aes-256-gcm'): Cipher {
  // Node.js declares the two separately, but their methods are the same.
  const algorithm = name as CipherGCMTypes
  return {
    encrypt(input, nonce, data, key) {
      const cipher = createCipheriv(algorithm, key, nonce, OPTIONS)
      if (data.length > 0) cipher.setAAD(data)
      const ciphertext = cipher.update(input.subarray())
      cipher.final()
      const sealed = allocateSealed(ciphertext.length + TAG_BYTES)
      sealed.set(ciphertext)
      sealed.set(cipher.getAuthTag(), ciphertext.length)
      free(ciphertext)
      return sealed
    },
    decrypt(input, nonce, data, key) {
      const sealed = input.subarray()
      const decipher = createDecipheriv(algorithm, key, nonce, OPTIONS)
      if (data.length > 0) decipher.setAAD(data)
      decipher.setAuthTag(sealed.subarray(-TAG_BYTES))
      const plaintext = decipher.update(sealed.subarray(0, -TAG_BYTES))
      decipher.final()
      return plaintext
    }
  }
}

/** A large result has room for its length before it, which saves `recordOf` a copy. */
function allocateSealed(length: number): Uint8Array {
  if (length < LARGE_BYTES_MIN) return transientSlab.allocate(length)
  return allocateUninitialized(LENGTH_BYTES + length).subarray(LENGTH_BYTES)
}

/** Puts the length before the result of any cipher, and takes over its buffer. */
export function recordOf(sealed: Uint8Array): Uint8Array {
  const { length } = sealed
  const hasRoom =
    length >= LARGE_BYTES_MIN &&
    sealed.byteOffset === LENGTH_BYTES &&
    sealed.buffer.byteLength === LENGTH_BYTES + length
  const record = hasRoom
    ? new Uint8Array(sealed.buffer)
    : transientSlab.allocate(LENGTH_BYTES + length)
  if (!hasRoom) record.set(sealed, LENGTH_BYTES)
  record[0] = length >>> 8
  record[1] = length
  return record
}
