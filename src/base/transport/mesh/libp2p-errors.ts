import type { MultiaddrConnection } from '@libp2p/interface'
import { isError } from '../../platform/errors.ts'
import { utf8 } from '../../protocol/bytes.ts'
import type { DialFailure } from '../transport.ts'
import { asTcpLayer, type NoiseFactory } from './libp2p-internals.ts'

/** Matches the error message of a connection that broke during the handshake. */
const BROKEN = /ECONNRESET|EPIPE|closed|reset|ended|EOF/i
const TIMED_OUT = /ETIMEDOUT|timed? ?out|abort/i

/** libp2p keeps only the message of a handshake error, so these texts serve as error codes. */
const HANDSHAKE_ERRORS = {
  'wrong-key': 'KeyMesh: the peer has another cluster key',
  'wrong-peer': 'KeyMesh: the peer has another id than expected',
  'http-port': 'KeyMesh: the peer speaks HTTP or TLS',
  'not-keymesh': 'KeyMesh: the peer does not speak multistream'
} as const

const CODES: Readonly<Record<string, DialFailure>> = {
  ECONNREFUSED: 'refused',
  ETIMEDOUT: 'timed-out',
  ENOTFOUND: 'unknown-host',
  EAI_AGAIN: 'unknown-host'
}

const TIMEOUT_ERROR_NAMES = ['TimeoutError', 'AbortError']
const NEGOTIATION_ERROR_NAMES = ['UnsupportedProtocolError', 'MuxerUnavailableError']

/**
 * Classifies a dial error. Callers take `refused` as proof that the peer's process is down, so it
 * is returned only if every address refused the connection.
 */
export function dialFailureOf(error: unknown): DialFailure {
  if (!isError(error)) return 'unreachable'
  if ('errors' in error && Array.isArray(error.errors) && error.errors.length > 0) {
    const [first, ...rest] = error.errors.map(dialFailureOf)
    return first !== undefined && rest.every((other) => other === first) ? first : 'unreachable'
  }
  const { message, name } = error
  const code = 'code' in error ? String(error.code) : ''
  if (Object.hasOwn(CODES, code)) return CODES[code] as DialFailure
  if (/dial self/.test(message)) return 'self'
  for (const [failure, text] of Object.entries(HANDSHAKE_ERRORS)) {
    if (message.includes(text)) return failure as keyof typeof HANDSHAKE_ERRORS
  }
  // Test for a timeout or broken connection first, so that it is not taken for an incompatible
  // peer.
  if (TIMEOUT_ERROR_NAMES.includes(name) || TIMED_OUT.test(message)) return 'timed-out'
  if (BROKEN.test(message)) return 'unreachable'
  // The peer supports multistream-select but not Noise, so it is another libp2p application.
  if (name === 'EncryptionFailedError') return 'not-keymesh'
  if (NEGOTIATION_ERROR_NAMES.includes(name)) return 'incompatible'
  return error.cause === undefined ? 'unreachable' : dialFailureOf(error.cause)
}

/**
 * Wraps Noise so that a failed outbound handshake has a message that `dialFailureOf` recognizes.
 * Stage 1 is the first handshake message that depends on the cluster key.
 */
export function withHandshakeErrors(factory: NoiseFactory): NoiseFactory {
  return (components) => {
    const encrypter = factory(components)
    const outbound = encrypter.secureOutbound.bind(encrypter)
    encrypter.secureOutbound = async (...args) => {
      try {
        return await outbound(...args)
      } catch (cause) {
        throw new Error(rejectionOf(cause), { cause })
      }
    }
    return encrypter
  }
}

function rejectionOf(error: unknown): string {
  if (!isError(error)) return String(error)
  if (error.message.startsWith('handshake stage 1')) return HANDSHAKE_ERRORS['wrong-key']
  return error.name === 'UnexpectedPeerError' ? HANDSHAKE_ERRORS['wrong-peer'] : error.message
}

const MULTISTREAM_HEADER = utf8('\x13/multistream/1.0.0\n')

/**
 * Aborts a connection that does not begin with the multistream-select header. Otherwise, dialling a
 * web server would time out and look like a slow node.
 */
export function checkMultistreamHeader(connection: MultiaddrConnection): void {
  const tcp = asTcpLayer(connection)
  tcp.onData = (data) => {
    // Only the first chunk is checked, so restore the prototype's method.
    Reflect.deleteProperty(tcp, 'onData')
    if (MULTISTREAM_HEADER.subarray(0, data.length).every((byte, i) => byte === data[i]))
      tcp.onData(data)
    else connection.abort(new Error(HANDSHAKE_ERRORS[failureOfGreeting(data)]))
  }
}

function failureOfGreeting(data: Uint8Array): 'http-port' | 'not-keymesh' {
  const start = String.fromCharCode(...data.subarray(0, 5))
  const isTlsAlert = start.startsWith('\x15\x03')
  return start === 'HTTP/' || isTlsAlert ? 'http-port' : 'not-keymesh'
}
