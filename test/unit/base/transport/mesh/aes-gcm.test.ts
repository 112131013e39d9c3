import { createDecipheriv } from 'node:crypto'
import { noise, pureJsCrypto } from '@chainsafe/libp2p-noise'
import { tcp } from '@libp2p/tcp'
import { yamux } from '@libp2p/yamux'
import { createLibp2p } from 'libp2p'
import { expect, onTestFinished, test } from 'vitest'
import { seededRandom } from '../../../../../src/base/platform/random.ts'
import { NO_BYTES } from '../../../../../src/base/protocol/bytes.ts'
import { hybridCipher, withAesGcm } from '../../../../../src/base/transport/mesh/aes-gcm.ts'
import {
  asEncrypter,
  type NoiseFactory
} from '../../../../../src/base/transport/mesh/libp2p-internals.ts'
import { CHACHA_POLY } from '../../../../../src/base/transport/mesh/openssl-ciphers.ts'
import { until } from '../../../../support/transport/libp2p-fixture.ts'

const PROTOCOL = '/test/1'
const random = seededRandom('aes-gcm')
const key = random.bytes(32)
const hex = (bytes: { subarray(): Uint8Array }): string =>
  Buffer.from(bytes.subarray()).toString('hex')

function chachaNonce(number: bigint): Uint8Array {
  const nonce = Buffer.alloc(12)
  nonce.writeBigUInt64LE(number, 4)
  return nonce
}

const libraryChaCha = (plaintext: Uint8Array, number: bigint): Uint8Array =>
  pureJsCrypto.chaCha20Poly1305Encrypt(plaintext, chachaNonce(number), NO_BYTES, key).subarray()

/** Follows the wire format without the code under test. */
function openWithAes(sealed: Uint8Array, number: bigint): Uint8Array {
  const rekeyed = libraryChaCha(new Uint8Array(32), 2n ** 64n - 2n ** 32n + (number >> 20n))
  const nonce = Buffer.alloc(12)
  nonce.writeBigUInt64BE(number, 4)
  const decipher = createDecipheriv('aes-256-gcm', rekeyed.subarray(0, 32), nonce)
  decipher.setAuthTag(sealed.subarray(-16))
  return Buffer.concat([decipher.update(sealed.subarray(0, -16)), decipher.final()])
}

test('long records have the nonces of Noise for AES-GCM, and a new key every 2^20 records', () => {
  const [sender, receiver] = [hybridCipher(CHACHA_POLY), hybridCipher(CHACHA_POLY)]
  for (const number of [0n, 258n, 2n ** 20n - 1n, 2n ** 20n, 2n ** 31n + 5n, 2n ** 32n - 1n]) {
    const [plaintext, nonce] = [random.bytes(384), chachaNonce(number)]
    const sealed = sender.encrypt(plaintext, nonce, NO_BYTES, key).subarray()
    expect(hex(openWithAes(sealed, number))).toBe(hex(plaintext))
    expect(hex(receiver.decrypt(sealed, nonce, NO_BYTES, key))).toBe(hex(plaintext))
  }
})

test('a short record keeps ChaCha20', () => {
  const [cipher, plaintext, nonce] = [hybridCipher(CHACHA_POLY), random.bytes(383), chachaNonce(7n)]
  const sealed = cipher.encrypt(plaintext, nonce, NO_BYTES, key)
  expect(hex(sealed)).toBe(hex(libraryChaCha(plaintext, 7n)))
  expect(hex(cipher.decrypt(sealed, nonce, NO_BYTES, key))).toBe(hex(plaintext))
})

test('a record that is damaged, cut, out of order or of the other cipher is rejected', () => {
  const plaintext = random.bytes(5_000)
  const sealed = hybridCipher(CHACHA_POLY).encrypt(plaintext, chachaNonce(3n), NO_BYTES, key)
  const open = (record: Uint8Array, number: bigint) => () =>
    hybridCipher(CHACHA_POLY).decrypt(record, chachaNonce(number), NO_BYTES, key)
  const record = sealed.subarray()
  expect(open(record, 3n)).not.toThrow()
  expect(open(record, 4n)).toThrow()
  expect(open(record.with(9, (record[9] as number) ^ 1), 3n)).toThrow()
  expect(open(record.subarray(0, 399), 3n)).toThrow()
  expect(open(libraryChaCha(plaintext, 3n), 3n)).toThrow()
})

/** Without `offersAes`, it runs Noise as the library does, and as release 0.6.0 does. */
async function openPeer(offersAes: boolean) {
  const counts = { chachaBytes: 0 }
  const counted: NoiseFactory = (components) => {
    const encrypter = noise()(components)
    const { crypto } = asEncrypter(encrypter)
    const { encrypt } = crypto
    crypto.encrypt = (...args) => {
      counts.chachaBytes += args[0].byteLength
      return encrypt(...args)
    }
    return encrypter
  }
  const peer = await createLibp2p({
    addresses: { listen: ['/ip4/127.0.0.1/tcp/0'] },
    transports: [tcp()],
    connectionEncrypters: [offersAes ? withAesGcm(counted) : counted],
    streamMuxers: [yamux()]
  })
  onTestFinished(async () => await peer.stop())
  await peer.handle(PROTOCOL, (stream) => {
    stream.addEventListener('message', ({ data }) => void stream.send(data))
  })
  return { peer, counts }
}

type Peer = Awaited<ReturnType<typeof openPeer>>

/** Has `listener` echo a long message, and returns the cipher with which each side has sent it. */
async function ciphersBetween(dialler: Peer, listener: Peer): Promise<string[]> {
  for (const { counts } of [dialler, listener]) counts.chachaBytes = 0
  const connection = await dialler.peer.dial(listener.peer.getMultiaddrs(), { force: true })
  const stream = await connection.newStream(PROTOCOL)
  const message = random.bytes(100_000)
  let echo = ''
  stream.addEventListener('message', ({ data }) => {
    echo += hex(data)
  })
  stream.send(message)
  await until(() => echo.length === 2 * message.length, 'the echo')
  expect(echo === hex(message)).toBe(true)
  return [dialler, listener].map(({ counts }) => (counts.chachaBytes < 10_000 ? 'AES' : 'ChaCha'))
}

test('each connection uses AES-GCM only if both of its sides offer it', async () => {
  const [a, b, old] = [await openPeer(true), await openPeer(true), await openPeer(false)]
  expect(await ciphersBetween(a, b)).toEqual(['AES', 'AES'])
  expect(await ciphersBetween(a, old)).toEqual(['ChaCha', 'ChaCha'])
  expect(await ciphersBetween(old, a)).toEqual(['ChaCha', 'ChaCha'])
  expect(await ciphersBetween(b, a)).toEqual(['AES', 'AES'])
})
