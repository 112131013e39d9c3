import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'

export interface TestCertificate {
  readonly certFile: string
  readonly keyFile: string
  readonly cert: string
  readonly key: string
}

/**
 * Creates a certificate for 127.0.0.1 and localhost, which is also a CA. Without `issuer`, it is
 * self-signed.
 */
export function createCertificate(
  directory: string,
  name: string,
  days = 30,
  issuer?: TestCertificate
): TestCertificate {
  const [certFile, keyFile] = [join(directory, `${name}.crt`), join(directory, `${name}.key`)]
  const request = `req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days ${days}`
  const subject = `-subj /CN=${name} -addext subjectAltName=IP:127.0.0.1,DNS:localhost`
  const args = [...`${request} ${subject}`.split(' '), '-out', certFile, '-keyout', keyFile]
  if (issuer !== undefined) args.push('-CA', issuer.certFile, '-CAkey', issuer.keyFile)
  execFileSync('openssl', args, { stdio: 'pipe' })
  return {
    certFile,
    keyFile,
    cert: readFileSync(certFile, 'utf8'),
    key: readFileSync(keyFile, 'utf8')
  }
}
