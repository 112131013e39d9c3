import { VISITOR_HEADER } from '../client/auth/visitor-token.ts'
import type { VerifyToken } from '../core/auth/visitors.ts'

/** Loads the library when the first visitor logs in. */
export const verifyToken: VerifyToken = async (token, publicKey, now) => {
  const { jwtVerify } = await import('jose/jwt/verify')
  const { JOSEError } = await import('jose/errors')
  const { alg, typ } = VISITOR_HEADER
  const key = { kty: 'OKP', crv: 'Ed25519', x: publicKey }
  try {
    await jwtVerify(token, key, { algorithms: [alg], typ, currentDate: new Date(now) })
    return true
  } catch (error) {
    if (error instanceof JOSEError) return false
    throw error
  }
}
