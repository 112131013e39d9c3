import { NO_BYTES, u32At } from '../../protocol/bytes.ts'
import {
  asEncrypter,
  type Cipher,
  type NoiseFactory,
  TAG_BYTES,
  YAMUX_PROTOCOL
} from './libp2p-internals.ts'
import { AES_GCM, CHACHA_POLY } from './openssl-ciphers.ts'

// If both sides of a connection offer it, long records are sealed with AES-256-GCM, which takes
// less than half of ChaCha20's time. The constants here are part of the wire format.

/**
 * Each side lists this among its stream muxers, where a peer that does not know it ignores it. The
 * lists travel encrypted and authenticated in the handshake, so nobody else can remove an offer.
 */
const OFFER = '/keymesh/aes-gcm/1'
/** Shorter plaintexts keep ChaCha20, because WebAssembly seals them faster than OpenSSL starts. */
const BYTES_MIN = 384
/** A key then seals at most 2^32 blocks. TLS 1.3 allows 2^34.5 (RFC 8446, section 5.5). */
const RECORDS_PER_KEY = 2 ** 20
const KEY_BYTES = 32
const NONCE_BYTES = 12

/** Without the processor's instructions, AES is slow, and its timing may reveal the key. */
export function hasFastAes(): boolean {
  const sample = new Uint8Array(32 * 1024)
  const [nonce, key] = [sample.subarray(0, NONCE_BYTES), sample.subarray(0, KEY_BYTES)]
  const msOf = (cipher: Cipher): number => {
    const startedAt = performance.now()
    cipher.encrypt(sample, nonce, NO_BYTES, key)
    return performance.now() - startedAt
  }
  const leastMsOf = (cipher: Cipher): number =>
    Math.min(...Array.from({ length: 5 }, () => msOf(cipher)))
  return leastMsOf(AES_GCM) < leastMsOf(CHACHA_POLY)
}

export function withAesGcm(factory: NoiseFactory): NoiseFactory {
  return (components) => {
    const noise = factory(components)
    const encrypter = asEncrypter(noise)
    encrypter.extensions.streamMuxers = [YAMUX_PROTOCOL, OFFER]
    for (const name of ['performHandshakeInitiator', 'performHandshakeResponder'] as const) {
      const perform = encrypter[name]
      encrypter[name] = async (...args) => {
        // The connection keeps using the object with which its handshake has run.
        const crypto = { ...encrypter.crypto }
        const result = await perform.apply(Object.assign(Object.create(noise), { crypto }), args)
        if (result.payload.extensions?.streamMuxers.includes(OFFER))
          Object.assign(crypto, hybridCipher(encrypter.crypto))
        return result
      }
    }
    return noise
  }
}

/** For one connection. Both ciphers share the numbers of its records, which fixes their order. */
export function hybridCipher(chacha: Cipher): Cipher {
  const [sending, receiving] = [new AesState(), new AesState()]
  return {
    encrypt(input, nonce, data, key) {
      if (input.byteLength < BYTES_MIN) return chacha.encrypt(input, nonce, data, key)
      sending.seek(nonce, key)
      return AES_GCM.encrypt(input, sending.nonce, data, sending.key)
    },
    decrypt(...args) {
      const [input, nonce, data, key] = args
      if (input.byteLength < BYTES_MIN + TAG_BYTES) return chacha.decrypt(...args)
      receiving.seek(nonce, key)
      return AES_GCM.decrypt(input, receiving.nonce, data, receiving.key)
    }
  }
}

/** The key and the nonce of a record in one direction. */
class AesState {
  key = NO_BYTES
  readonly nonce = new Uint8Array(NONCE_BYTES)
  #epoch = -1

  /** Noise writes the number of a record in little endian for ChaCha20, but in big endian for GCM. */
  seek(chachaNonce: Uint8Array, chachaKey: Uint8Array): void {
    for (let i = 0; i < 8; i++) this.nonce[11 - i] = chachaNonce[4 + i] as number
    const epoch = Math.floor((u32At(this.nonce, 8) >>> 0) / RECORDS_PER_KEY)
    if (epoch !== this.#epoch) this.key = keyOf(epoch, chachaKey)
    this.#epoch = epoch
  }
}

/** Noise's REKEY, with the nonce 2^64 - 2^32 + `epoch`, which no record reaches. */
function keyOf(epoch: number, chachaKey: Uint8Array): Uint8Array {
  const nonce = Buffer.alloc(NONCE_BYTES).fill(0xff, 8)
  nonce.writeUInt32LE(epoch, 4)
  const sealed = CHACHA_POLY.encrypt(new Uint8Array(KEY_BYTES), nonce, NO_BYTES, chachaKey)
  return sealed.subarray().slice(0, KEY_BYTES)
}
