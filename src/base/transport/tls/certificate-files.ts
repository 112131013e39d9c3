import { createPrivateKey, X509Certificate } from 'node:crypto'
import { readFile, stat } from 'node:fs/promises'
import { createSecureContext } from 'node:tls'
import { errorMessage } from '../../platform/errors.ts'

/** Large enough for the certificate bundle of an operating system. */
const FILE_BYTES_MAX = 4 * 1024 * 1024

/** Also matches one that is cut off. As in OpenSSL, it must begin a line. */
const PEM_CERTIFICATE = /^\ufeff?-----BEGIN CERTIFICATE-----[^-]*(-----END CERTIFICATE-----)?/gm
/** The DER of OpenSSL's X509_CERT_AUX that trusts a certificate for client authentication. */
const TRUSTED_FOR_CLIENTS = Buffer.from('300c300a06082b06010505070302', 'hex')

/** The paths of a node's PEM files. */
export interface TlsFiles {
  readonly cert: string
  readonly key: string
  readonly clientCa: string | undefined
}

/** The contents of TlsFiles, under the names that `node:tls` uses. */
export interface Pem {
  readonly cert: string
  readonly key: string
  readonly ca: string | undefined
}

export class InvalidCertificate extends Error {
  override readonly name = 'InvalidCertificate'
}

/** Rejects with InvalidCertificate if a file cannot be read. */
export async function readPem({ cert, key, clientCa }: TlsFiles): Promise<Pem> {
  return {
    cert: await readPemFile('tls-cert', cert),
    key: await readPemFile('tls-key', key),
    ca: clientCa === undefined ? undefined : await readPemFile('tls-client-ca', clientCa)
  }
}

/** Rejects with InvalidCertificate. */
export async function readPemFile(option: string, file: string): Promise<string> {
  try {
    const stats = await stat(file)
    if (!stats.isFile()) throw new Error('it is not a regular file')
    if (stats.size > FILE_BYTES_MAX) {
      throw new Error(`it has ${stats.size} bytes; the maximum is ${FILE_BYTES_MAX}`)
    }
    return new TextDecoder('utf-8', { fatal: true }).decode(await readFile(file))
  } catch (cause) {
    const message = `${option}: cannot read ${file}: ${errorMessage(cause)}`
    throw new InvalidCertificate(message, { cause })
  }
}

/** The certificates in a node's files. */
export interface Chain {
  readonly leaf: X509Certificate
  readonly issuers: readonly X509Certificate[]
  /** Among the leaf and its issuers. */
  readonly firstToExpire: X509Certificate
  /** In the order of their file. A damaged one is undefined. */
  readonly clientCas: readonly (X509Certificate | undefined)[]
}

/** Returns the node's chain if the files can serve TLS, or throws InvalidCertificate. */
export function checkPem(pem: Pem, files: TlsFiles): Chain {
  const certificate = parseCertificate('tls-cert', files.cert, pem.cert)
  // The empty passphrase keeps OpenSSL from prompting for one.
  const key = orInvalid(
    `tls-key: ${files.key} holds no unencrypted private key in PEM format`,
    () => createPrivateKey({ key: pem.key, passphrase: '' })
  )
  if (!certificate.checkPrivateKey(key)) {
    throw new InvalidCertificate(
      `tls-key: ${files.key} does not match the certificate in ${files.cert}`
    )
  }
  if (files.clientCa !== undefined) parseCertificate('tls-client-ca', files.clientCa, pem.ca ?? '')
  orInvalid(`tls-cert: OpenSSL refuses ${files.cert}`, () => createSecureContext(pem))
  const issuers = (pem.cert.match(PEM_CERTIFICATE) ?? [])
    .slice(1)
    .map((text) => parseCertificate('tls-cert', files.cert, text))
  const firstToExpire = issuers.reduce(
    (a, b) => (Date.parse(b.validTo) < Date.parse(a.validTo) ? b : a),
    certificate
  )
  const clientCas = (pem.ca?.match(PEM_CERTIFICATE) ?? []).map(parseUnlessDamaged)
  return { leaf: certificate, issuers, firstToExpire, clientCas }
}

function parseUnlessDamaged(text: string): X509Certificate | undefined {
  try {
    return new X509Certificate(text)
  } catch {
    return undefined
  }
}

export const isValidAt = ({ validFrom, validTo }: X509Certificate, now: number): boolean =>
  now >= Date.parse(validFrom) && now <= Date.parse(validTo)

/**
 * Makes each valid certificate of `ca` a trust anchor for clients. OpenSSL otherwise accepts only a
 * chain that ends in a root, and `tls.Server` ignores the option `allowPartialTrustChain`. OpenSSL
 * does not check the dates of such an anchor, so call this again when one expires.
 */
export function asClientAnchors(ca: string, now: number): string {
  return ca.replace(PEM_CERTIFICATE, (text) => {
    const certificate = parseUnlessDamaged(text)
    if (certificate === undefined || !isValidAt(certificate, now)) return text
    const body = Buffer.concat([certificate.raw, TRUSTED_FOR_CLIENTS]).toString('base64')
    const lines = body.replace(/.{1,64}/g, '$&\n')
    return `-----BEGIN TRUSTED CERTIFICATE-----\n${lines}-----END TRUSTED CERTIFICATE-----`
  })
}

export function parseCertificate(option: string, file: string, text: string): X509Certificate {
  const problem = `${option}: ${file} holds no certificate in PEM format`
  return orInvalid(problem, () => new X509Certificate(text))
}

function orInvalid<T>(problem: string, parse: () => T): T {
  try {
    return parse()
  } catch (cause) {
    throw new InvalidCertificate(`${problem} (${errorMessage(cause)})`, { cause })
  }
}
