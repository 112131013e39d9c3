import { createPrivateKey, X509Certificate } from 'node:crypto'
import { readFile, stat } from 'node:fs/promises'
import { createSecureContext } from 'node:tls'
import { errorMessage } from '../../platform/errors.ts'

/** Large enough for the certificate bundle of an operating system. */
const FILE_BYTES_MAX = 4 * 1024 * 1024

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

/** Returns the node's certificate if the files can serve TLS, or throws InvalidCertificate. */
export function checkPem(pem: Pem, files: TlsFiles): X509Certificate {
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
  return certificate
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
