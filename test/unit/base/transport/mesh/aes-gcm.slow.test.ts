import { execFileSync } from 'node:child_process'
import process from 'node:process'
import { expect, test } from 'vitest'

const MODULE = new URL('../../../../../src/base/transport/mesh/aes-gcm.ts', import.meta.url).href
/** Hides AES-NI and PCLMULQDQ from OpenSSL. */
const WITHOUT_AES = '~0x200000200000000'

test.runIf(process.arch === 'x64')('AES is not offered without its instructions', () => {
  const source = `console.log((await import('${MODULE}')).hasFastAes())`
  const env = { ...process.env, OPENSSL_ia32cap: WITHOUT_AES }
  const args = ['--no-warnings', '--input-type=module', '--eval', source]
  expect(execFileSync(process.execPath, args, { env, encoding: 'utf8' })).toBe('false\n')
})
