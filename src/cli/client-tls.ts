import { createSecureContext, type SecureContextOptions } from 'node:tls'
import { errorMessage } from '../base/platform/errors.ts'
import { invalid } from '../base/protocol/errors.ts'
import { parseCertificate, readPemFile } from '../base/transport/tls/certificate-files.ts'
import type { ConnectionSettings } from './client-settings.ts'

export const CLIENT_CERTIFICATE_ADVICE = 'check --client-cert and --client-key'

/** TLS errors that a retry cannot fix, by error code, with the advice for each. */
const TLS_ADVICE: readonly (readonly [code: RegExp, advice: string])[] = [
  [
    /SELF_SIGNED|^UNABLE_TO_|CERT_SIGNATURE/,
    "pass the certificate of the server's CA with --ca FILE"
  ],
  [/ALTNAME/, 'use a host name that the certificate lists'],
  [/^CERT_/, "replace the server's certificate"],
  [/^ERR_SSL_.*ALERT/, CLIENT_CERTIFICATE_ADVICE]
]

/** Returns advice for a TLS error. That is `withoutTls` if the server does not speak TLS. */
export function tlsAdvice(error: unknown, withoutTls: string): string | undefined {
  const code = codeOf(error)
  const [, advice] = TLS_ADVICE.find(([pattern]) => pattern.test(code)) ?? []
  // Only the error for a wrong host name has the certificate.
  const names: string | undefined = Object(error).cert?.subjectaltname
  if (advice !== undefined && names !== undefined) return `${advice}: ${names}`
  return advice ?? (/^EPROTO$|^ERR_SSL_/.test(code) ? withoutTls : undefined)
}

/** Reads the files of `--ca`, which may be an intermediate, `--client-cert` and `--client-key`. */
export async function readTlsOptions({ tls }: ConnectionSettings): Promise<SecureContextOptions> {
  const read = (option: string, file: string | undefined) =>
    file === undefined ? undefined : readPemFile(option, file)
  try {
    const ca = await read('--ca', tls?.ca)
    if (tls?.ca !== undefined) parseCertificate('--ca', tls.ca, ca ?? '')
    const cert = await read('--client-cert', tls?.cert)
    const key = (await read('--client-key', tls?.key)) ?? cert
    // The empty passphrase keeps OpenSSL from prompting for one.
    const options = { ca, cert, key, passphrase: '', allowPartialTrustChain: ca !== undefined }
    createSecureContext(options)
    return options
  } catch (cause) {
    const advice = codeOf(cause).startsWith('ERR_OSSL') ? `; ${CLIENT_CERTIFICATE_ADVICE}` : ''
    throw invalid(errorMessage(cause) + advice, { cause })
  }
}

export const codeOf = (error: unknown): string => String(Object(error).code ?? '')
