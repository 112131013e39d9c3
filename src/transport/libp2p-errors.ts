import type { MultiaddrConnection } from '@libp2p/interface'
import { utf8 } from '../protocol/bytes.ts'
import { boundMethod, type NoiseFactory } from './libp2p-patches.ts'
import type { DialFailure } from './transport.ts'

/**
 * A connection that ended in the middle of a handshake, when only the text of the error is left.
 */
const BROKEN = /ECONNRESET|EPIPE|closed|reset|ended|EOF/i
const TIMED_OUT = /ETIMEDOUT|timed? ?out|abort/i

/**
 * libp2p keeps only the text of what ended a handshake. These texts are ours, so that they mean
 * exactly one failure.
 */
const HANDSHAKE_ERRORS = {
  'wrong-key': 'KeyMesh: the peer has another cluster key',
  'wrong-peer': 'KeyMesh: the peer has another id than expected',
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
 * What a rejected dial says about the peer. `refused` is definite (nobody listens there: its
 * process is gone), so it is reported only when every address that was tried said so.
 */
export function dialFailureOf(error: unknown): DialFailure {
  if (error instanceof AggregateError && error.errors.length > 0) {
    const [first, ...rest] = error.errors.map(dialFailureOf)
    return first !== undefined && rest.every((other) => other === first) ? first : 'unreachable'
  }
  if (!(error instanceof Error)) return 'unreachable'
  const { message, name } = error
  const code = 'code' in error ? String(error.code) : ''
  if (Object.hasOwn(CODES, code)) return CODES[code] as DialFailure
  if (/dial self/.test(message)) return 'self'
  for (const [failure, text] of Object.entries(HANDSHAKE_ERRORS)) {
    if (message.includes(text)) return failure as keyof typeof HANDSHAKE_ERRORS
  }
  // A peer that died in a handshake, or was too slow, said nothing about itself.
  if (TIMEOUT_ERROR_NAMES.includes(name) || TIMED_OUT.test(message)) return 'timed-out'
  if (BROKEN.test(message)) return 'unreachable'
  // The peer speaks multistream and knows no noise: some other program of libp2p.
  if (name === 'EncryptionFailedError') return 'not-keymesh'
  if (NEGOTIATION_ERROR_NAMES.includes(name)) return 'incompatible'
  return error.cause === undefined ? 'unreachable' : dialFailureOf(error.cause)
}

/**
 * noise that says why it rejects the peer that we dialled, in a text that `dialFailureOf` knows.
 * The message of stage 1 is the first that depends on the cluster key.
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
  if (!(error instanceof Error)) return String(error)
  if (error.message.startsWith('handshake stage 1')) return HANDSHAKE_ERRORS['wrong-key']
  return error.name === 'UnexpectedPeerError' ? HANDSHAKE_ERRORS['wrong-peer'] : error.message
}

const MULTISTREAM_HEADER = utf8('\x13/multistream/1.0.0\n')

/**
 * Ends a connection whose first bytes are not those of multistream-select, with which each side
 * begins: a web server would otherwise be waited for, and look like a slow node.
 */
export function checkMultistreamHeader(connection: MultiaddrConnection): void {
  const onData = boundMethod(connection, 'onData')
  if (onData === undefined) return
  const internals = connection as unknown as Record<string, unknown>
  internals.onData = (data: Uint8Array) => {
    // What the class defines, again.
    delete internals.onData
    if (MULTISTREAM_HEADER.subarray(0, data.length).every((byte, i) => byte === data[i])) {
      onData(data as never)
    } else connection.abort(new Error(HANDSHAKE_ERRORS['not-keymesh']))
  }
}
