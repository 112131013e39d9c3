import { JOSEError } from 'jose/errors'
import { compactVerify } from 'jose/jws/compact/verify'
import { VISITOR_ALGORITHMS } from '../client/auth/visitor-token.ts'
import type { VerifyToken } from '../core/auth/visitors.ts'

export const verifyToken: VerifyToken = async (token, publicKey) => {
  const key = { kty: 'OKP', crv: 'Ed25519', x: publicKey }
  try {
    await compactVerify(token, key, { algorithms: [...VISITOR_ALGORITHMS] })
    return true
  } catch (error) {
    if (error instanceof JOSEError) return false
    throw error
  }
}
