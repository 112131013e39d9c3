import type { X509Certificate } from 'node:crypto'
import type { Socket } from 'node:net'
import type { Server, TLSSocket, TlsOptions } from 'node:tls'
import { isDeepStrictEqual } from 'node:util'
import type { Logger } from '../../platform/logger.ts'
import type { TlsProblem } from '../../protocol/health/report.ts'
import {
  asClientAnchors,
  type Chain,
  checkPem,
  InvalidCertificate,
  isValidAt,
  type Pem,
  readPem,
  type TlsFiles
} from './certificate-files.ts'

/** The files are polled, because file watchers miss the replacement of a symbolic link. */
const POLL_MS = 1_000
/** No round trip is known yet, and TLS needs at most three. */
const HANDSHAKE_TIMEOUT_MS = 10_000
const MS_PER_DAY = 86_400_000
/** As in the alert KeyMeshCertificateExpiry. */
const EXPIRY_WARNING_MS_MAX = 14 * MS_PER_DAY
/** Anyone can cause failed handshakes, so each reason is logged at most this often. */
const FAILURE_LOG_MS = 60_000
/** The first byte of every TLS connection (RFC 8446, 5.1). */
const HANDSHAKE_RECORD = 22

/**
 * The certificate of all TLS listeners of a node. When its files change, new connections get the
 * new certificate, and open connections are not affected.
 */
export class Certificates {
  readonly #files: TlsFiles
  readonly #logger: Logger
  readonly #now: () => number
  readonly #servers = new Set<Server>()
  #pem: Pem
  #chain: Chain
  #clientCaProblems: readonly string[] = []
  #failedHandshakes = 0
  /** By error code, of which there are few. */
  readonly #failureLoggedAt = new Map<string, number>()
  #timer: NodeJS.Timeout | undefined
  #lastProblem: string | undefined
  #loggedProblem: string | undefined

  /** Rejects with InvalidCertificate if the files cannot be read or used for TLS. */
  static async open(files: TlsFiles, logger: Logger, now = Date.now): Promise<Certificates> {
    return new Certificates(files, await readPem(files), logger, now)
  }

  private constructor(files: TlsFiles, pem: Pem, logger: Logger, now: () => number) {
    this.#files = files
    this.#logger = logger
    this.#now = now
    this.#pem = pem
    this.#chain = checkPem(pem, files)
    // An expired certificate does not prevent the start: other nodes need this node's replicas.
    const reason = this.#chainProblem(this.#chain) ?? this.#damageOf(this.#chain)
    if (reason !== undefined) logger.log('error', 'TLS certificate is not valid', { reason })
    this.#checkClientCas()
  }

  /** The options with which to create a server for `attach`. */
  get serverOptions(): TlsOptions {
    return {
      ...this.#pem,
      ca: this.#pem.ca && asClientAnchors(this.#pem.ca, this.#now()),
      minVersion: 'TLSv1.2',
      requestCert: this.#pem.ca !== undefined,
      handshakeTimeout: HANDSHAKE_TIMEOUT_MS
    }
  }

  get daysLeft(): number {
    return (this.expiresAt - this.#now()) / MS_PER_DAY
  }

  /** When the first certificate of the chain expires, in Unix ms. */
  get expiresAt(): number {
    return Date.parse(this.#chain.firstToExpire.validTo)
  }

  /** The whole validity period of that certificate. */
  get lifetimeMs(): number {
    return this.expiresAt - Date.parse(this.#chain.firstToExpire.validFrom)
  }

  /**
   * The client CA that expires first. A newer CA in the file does not hide it, because the node
   * cannot know whether callers still depend on the older one.
   */
  get clientCa(): { readonly expiresAt: number; readonly lifetimeMs: number } | undefined {
    const periods = this.#chain.clientCas.flatMap((ca) => {
      if (ca === undefined) return []
      const expiresAt = Date.parse(ca.validTo)
      return { expiresAt, lifetimeMs: expiresAt - Date.parse(ca.validFrom) }
    })
    return periods.sort((a, b) => a.expiresAt - b.expiresAt)[0]
  }

  get failedHandshakes(): number {
    return this.#failedHandshakes
  }

  /** Whether the files are unusable, so that the node serves an earlier certificate. */
  get hasReloadFailed(): boolean {
    return this.#loggedProblem !== undefined
  }

  get problem(): TlsProblem | undefined {
    if (this.hasReloadFailed) return 'files'
    const expiresSoon = ({ expiresAt, lifetimeMs }: Pick<this, 'expiresAt' | 'lifetimeMs'>) =>
      expiresAt - this.#now() < Math.min(lifetimeMs / 4, EXPIRY_WARNING_MS_MAX)
    return [this, this.clientCa ?? this].some(expiresSoon) ? 'expiry' : undefined
  }

  /**
   * Keeps the certificate of a newly created `server` current while it listens. A client that does
   * not use TLS receives `plaintextReply`.
   */
  attach<S extends Server>(server: S, plaintextReply: string): S {
    answerPlaintext(server, plaintextReply)
    server.on('tlsClientError', (error, socket) => this.#onFailedHandshake(error, socket))
    server.once('listening', () => {
      server.setSecureContext(this.serverOptions)
      this.#servers.add(server)
      if (this.#timer === undefined) this.#poll()
    })
    server.once('close', () => this.#servers.delete(server))
    return server
  }

  async reload(): Promise<void> {
    try {
      const pem = await readPem(this.#files)
      if (!isDeepStrictEqual(pem, this.#pem)) this.#replace(pem)
      this.#lastProblem = undefined
      this.#loggedProblem = undefined
    } catch (error) {
      if (!(error instanceof InvalidCertificate)) throw error
      this.#onProblem(error.message)
    }
    this.#checkClientCas()
  }

  /** Renews the trust anchors when a client CA expires or becomes valid. */
  #checkClientCas(): void {
    const problems = this.#chain.clientCas.flatMap(
      (ca) => (ca && this.#validityProblem('tls-client-ca', this.#files.clientCa ?? '', ca)) ?? []
    )
    if (isDeepStrictEqual(problems, this.#clientCaProblems)) return
    this.#clientCaProblems = problems
    for (const server of this.#servers) server.setSecureContext(this.serverOptions)
    for (const reason of problems)
      this.#logger.log('warn', 'TLS certificate is not valid', { reason })
  }

  #onFailedHandshake(error: NodeJS.ErrnoException, socket: TLSSocket): void {
    const address = socket.remoteAddress
    // After a timeout, `tls.Server` leaves the connection open.
    socket.destroy()
    this.#failedHandshakes++
    // For a refused certificate, `error` says only that the connection was closed.
    const refusal = socket.authorizationError
    const reason = String(refusal ?? error.code)
    const now = performance.now()
    if (now < (this.#failureLoggedAt.get(reason) ?? -FAILURE_LOG_MS) + FAILURE_LOG_MS) return
    this.#failureLoggedAt.set(reason, now)
    const advice = refusal && {
      advice: 'the caller needs a valid certificate of a CA in --tls-client-ca'
    }
    this.#logger.log('warn', 'TLS handshake failed', { reason, address, ...advice })
  }

  #poll(): void {
    this.#timer = setTimeout(() => {
      if (this.#servers.size === 0) this.#timer = undefined
      else void this.reload().then(() => this.#poll())
    }, POLL_MS).unref()
  }

  #replace(pem: Pem): void {
    const chain = checkPem(pem, this.#files)
    // A flaw that the files in use share must not block a renewal. For example, clients may ignore
    // an expired cross-signature.
    const issuers = this.#chainProblem(this.#chain) === undefined ? chain.issuers : []
    const damage = pem.ca === this.#pem.ca ? undefined : this.#damageOf(chain)
    const problem = this.#chainProblem({ ...chain, issuers }) ?? damage
    if (problem !== undefined) throw new InvalidCertificate(problem)
    this.#pem = pem
    this.#chain = chain
    for (const server of this.#servers) server.setSecureContext(this.serverOptions)
    this.#logger.log('info', 'TLS certificate reloaded', { validTo: chain.leaf.validTo })
  }

  /**
   * Logs a problem only if two polls in a row find it, because one poll may see the files half
   * replaced.
   */
  #onProblem(reason: string): void {
    if (reason === this.#lastProblem && reason !== this.#loggedProblem) {
      const advice = 'the previous certificate stays in use until the files are corrected'
      this.#logger.log('error', 'cannot reload the TLS certificate', { reason, advice })
      this.#loggedProblem = reason
    }
    this.#lastProblem = reason
  }

  #chainProblem({ leaf, issuers }: Chain): string | undefined {
    return [leaf, ...issuers]
      .map((one) => this.#validityProblem('tls-cert', this.#files.cert, one))
      .find(Boolean)
  }

  /** Node.js silently ignores a damaged CA, and all that follow it. */
  #damageOf({ clientCas }: Chain): string | undefined {
    const index = clientCas.indexOf(undefined)
    if (index < 0) return undefined
    return `tls-client-ca: certificate ${index + 1} in ${this.#files.clientCa} is damaged`
  }

  #validityProblem(option: string, file: string, certificate: X509Certificate): string | undefined {
    if (isValidAt(certificate, this.#now())) return undefined
    // Node.js gives undefined for an empty subject.
    const { subject = 'the certificate', validFrom, validTo } = certificate
    const name = subject.replaceAll('\n', ', ')
    return `${option}: ${name} in ${file} is valid only from ${validFrom} to ${validTo}`
  }
}

/** Sends `reply` to clients that do not use TLS, as shown by the first byte of their connection. */
function answerPlaintext(server: Server, reply: string): void {
  const listeners = server.listeners('connection')
  server.removeAllListeners('connection')
  server.on('connection', (socket: Socket) => {
    const timer = setTimeout(() => socket.destroy(), HANDSHAKE_TIMEOUT_MS)
    socket.on('error', () => socket.destroy())
    socket.once('close', () => clearTimeout(timer))
    socket.once('readable', () => {
      const chunk: Buffer | null = socket.read()
      if (chunk?.[0] !== HANDSHAKE_RECORD) {
        socket.end(chunk === null ? '' : reply).resume()
        return
      }
      clearTimeout(timer)
      socket.unshift(chunk)
      for (const listener of listeners) listener.call(server, socket)
    })
  })
}
