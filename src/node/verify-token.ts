import { JOSEError } from 'jose/errors'
import { jwtVerify } from 'jose/jwt/verify'
import { VISITOR_HEADER } from '../client/auth/visitor-token.ts'
import type { VerifyToken } from '../core/auth/visitors.ts'

export const verifyToken: VerifyToken = async (token, publicKey, now) => {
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
