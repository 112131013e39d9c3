import type { Cancel, Timers } from '../../base/platform/clock.ts'
import { IDENTITY_KEYS_MAX } from '../../base/protocol/access/policy.ts'
import { concatBytes, equalBytes, utf8, utf8Text } from '../../base/protocol/bytes.ts'
import type {
  DialFailure,
  Link,
  PeerId,
  TransportHandlers
} from '../../base/transport/transport.ts'
import type { RouterTransport } from '../routing/calls/types.ts'
import { fromBase64Url } from './base64url.ts'
import { membershipOf, parseToken, type TokenSource } from './token.ts'
import { unverifiedClaims } from './visitor-token.ts'

/*
 * A link to a client address begins with three frames:
 *
 * 1. The node sends its id signed by each identity key of the cluster. Noise has already proved
 *    that the node owns this id, so a copied signature is useless to anyone else.
 * 2. The client sends its token, but only if the public key in the token verifies a signature.
 * 3. The node sends LOGIN_ACCEPTED or LOGIN_REFUSED. The reason for a refusal may come first, in a
 *    frame of its own.
 */
export const LOGIN_ACCEPTED = Uint8Array.of(1)
export const LOGIN_REFUSED = Uint8Array.of(0)
const REASON_TAG = 2
/** Allows for the slowest link on which a node completes the handshake. */
export const LOGIN_TIMEOUT_MS = 15_000
const SIGNATURE_BYTES = 64

export const encodeRefusalReason = (reason: string): Uint8Array =>
  concatBytes([Uint8Array.of(REASON_TAG), utf8(reason)])

/**
 * Client addresses use this public value as their cluster key, so that a peer that dials the wrong
 * kind of address fails in the Noise handshake.
 */
export const CLIENT_ADDRESS_KEY = utf8('keymesh client address version 1')

/** Checks an Ed25519 signature. */
type Verify = (publicKey: Uint8Array, message: Uint8Array, signature: Uint8Array) => boolean

interface Login {
  readonly link: Link
  readonly stopTimer: Cancel
  state: 'verifying' | 'sent' | 'failed'
  reason?: string | undefined
}

/** The transport of a client with a token. It reports a link only after the login has succeeded. */
export class TokenTransport implements RouterTransport {
  readonly #inner: RouterTransport
  readonly #token: TokenSource
  readonly #timers: Timers
  readonly #verify: Verify
  readonly #logins = new Map<PeerId, Login>()
  #handlers: TransportHandlers | undefined

  constructor(inner: RouterTransport, token: TokenSource, timers: Timers, verify: Verify) {
    this.#inner = inner
    this.#token = token
    this.#timers = timers
    this.#verify = verify
  }

  start(handlers: TransportHandlers): void {
    this.#handlers = handlers
    this.#inner.start({
      ...handlers,
      up: (link) => {
        const stopTimer = this.#timers.after(LOGIN_TIMEOUT_MS, () => this.#fail(login, 'timed-out'))
        const login: Login = { link, stopTimer, state: 'verifying' }
        this.#logins.set(link.peer, login)
      },
      frame: (peer, frame, channel) => {
        const login = this.#logins.get(peer)
        if (login === undefined) handlers.frame(peer, frame, channel)
        else if (login.state === 'verifying') this.#onSignatures(login, frame)
        else if (login.state === 'sent') this.#onVerdict(login, frame)
      },
      down: (peer, reason) => {
        const login = this.#logins.get(peer)
        this.#logins.delete(peer)
        if (login === undefined) handlers.down(peer, reason)
        else this.#fail(login, 'unreachable')
      },
      dialFailed: (address, failure) =>
        handlers.dialFailed(address, failure === 'wrong-key' ? 'not-client-address' : failure)
    })
  }

  dial(address: string): void {
    this.#inner.dial(address)
  }

  send(peer: PeerId, parts: readonly Uint8Array[]): boolean {
    return !this.#logins.has(peer) && this.#inner.send(peer, parts)
  }

  close(peer: PeerId, reason: string): void {
    this.#inner.close(peer, reason)
  }

  stop(done: () => void): void {
    for (const { stopTimer } of this.#logins.values()) stopTimer()
    this.#inner.stop(done)
  }

  #onSignatures(login: Login, signatures: Uint8Array): void {
    const { peer, address = '' } = login.link
    const token = this.#token(address)
    const identity = identityIn(token)
    const end = Math.min(signatures.length, IDENTITY_KEYS_MAX * SIGNATURE_BYTES)
    for (let at = 0; at + SIGNATURE_BYTES <= end; at += SIGNATURE_BYTES) {
      const signature = signatures.subarray(at, at + SIGNATURE_BYTES)
      if (!identity || !this.#verify(identity, membershipOf(peer), signature)) continue
      login.state = 'sent'
      this.#inner.send(peer, [utf8(token)])
      return
    }
    this.#fail(login, 'wrong-identity')
  }

  #onVerdict(login: Login, verdict: Uint8Array): void {
    if (verdict[0] === REASON_TAG) login.reason = utf8Text(verdict.subarray(1))
    if (equalBytes(verdict, LOGIN_REFUSED)) this.#fail(login, 'wrong-token')
    if (!equalBytes(verdict, LOGIN_ACCEPTED)) return
    login.stopTimer()
    this.#logins.delete(login.link.peer)
    this.#handlers?.up(login.link)
  }

  #fail(login: Login, failure: DialFailure): void {
    if (login.state === 'failed') return
    const { peer, address } = login.link
    login.state = 'failed'
    login.stopTimer()
    this.#inner.close(peer, failure)
    if (address !== undefined) this.#handlers?.dialFailed(address, failure, login.reason)
  }
}

/** The cluster's public key in the token of a user or visitor. */
function identityIn(token: string): Uint8Array | undefined {
  const claims = unverifiedClaims(token)
  return claims === undefined ? parseToken(token)?.identity : fromBase64Url(claims.aud)
}
