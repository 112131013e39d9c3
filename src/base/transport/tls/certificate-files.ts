import { createPrivateKey, X509Certificate } from 'node:crypto'
import { readFile, stat } from 'node:fs/promises'
import { createSecureContext } from 'node:tls'
import { errorMessage } from '../../platform/errors.ts'

/** Large enough for the certificate bundle of an operating system. */
const FILE_BYTES_MAX = 4 * 1024 * 1024

const PEM_CERTIFICATE = /-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----/g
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

/** Accepts UTF-8, and the UTF-16 that PowerShell writes. Rejects with InvalidCertificate. */
export async function readPemFile(option: string, file: string): Promise<string> {
  try {
    const stats = await stat(file)
    if (!stats.isFile()) throw new Error('it is not a regular file')
    if (stats.size > FILE_BYTES_MAX) {
      throw new Error(`it has ${stats.size} bytes; the maximum is ${FILE_BYTES_MAX}`)
    }
    const bytes = await readFile(file)
    return new TextDecoder(bytes[0] === 0xff ? 'utf-16le' : 'utf-8').decode(bytes)
  } catch (cause) {
    const message = `${option}: cannot read ${file}: ${errorMessage(cause)}`
    throw new InvalidCertificate(message, { cause })
  }
}

/** A node's certificate, and the one of its chain that expires first. */
export interface Chain {
  readonly leaf: X509Certificate
  readonly firstToExpire: X509Certificate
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
  const firstToExpire = (pem.cert.match(PEM_CERTIFICATE) ?? [])
    .map((text) => parseCertificate('tls-cert', files.cert, text))
    .reduce((a, b) => (Date.parse(b.validTo) < Date.parse(a.validTo) ? b : a), certificate)
  return { leaf: certificate, firstToExpire }
}

/**
 * Makes each certificate of `ca` a trust anchor for clients. OpenSSL otherwise accepts only a chain
 * that ends in a root, and `tls.Server` ignores the option `allowPartialTrustChain`.
 */
export function asClientAnchors(ca: string): string {
  return ca.replace(PEM_CERTIFICATE, (text) => {
    const der = Buffer.from(text.replace(/-----[A-Z ]+-----/g, ''), 'base64')
    const body = Buffer.concat([der, TRUSTED_FOR_CLIENTS]).toString('base64')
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
