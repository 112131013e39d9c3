import {
  createHmac,
  createPrivateKey,
  createPublicKey,
  hash,
  type KeyObject,
  sign,
  timingSafeEqual
} from 'node:crypto'
import type { NodeId } from '../../base/protocol/ids.ts'
import { membershipOf, pkcs8Of } from './token.ts'

// All of these functions are deterministic, so the simulator runs them too.

/** The DER encoding of a public Ed25519 key is this header and the 32 key bytes (RFC 8410). */
const PUBLIC_HEADER = Buffer.from('302a300506032b6570032100', 'hex')

export const sha256 = (data: Uint8Array | string): Uint8Array => hash('sha256', data, 'buffer')

/** Compares two hashes of equal length in constant time. */
export const isSameHash = (a: Uint8Array, b: Uint8Array): boolean => timingSafeEqual(a, b)

/** Derives 32 bytes that cannot be computed without `key`, and that reveal nothing about it. */
export function derive(key: Uint8Array, ...labels: readonly (string | number)[]): Uint8Array {
  return createHmac('sha256', key).update(JSON.stringify(labels)).digest()
}

export function publicKeyOf(identityKey: Uint8Array): Uint8Array {
  const der = createPublicKey(privateKeyOf(identityKey)).export({ format: 'der', type: 'spki' })
  return der.subarray(PUBLIC_HEADER.length)
}

/** Signs the statement that `node` belongs to the cluster with this identity. */
export function signMembership(identityKey: Uint8Array, node: NodeId): Uint8Array {
  return sign(null, membershipOf(node), privateKeyOf(identityKey))
}

/** The secret of an admin token that is valid while the node with this private key is a member. */
export const recoverySecretOf = (nodeKey: Uint8Array): Uint8Array => derive(nodeKey, 'recovery')

function privateKeyOf(identityKey: Uint8Array): KeyObject {
  const key = Buffer.from(pkcs8Of(identityKey))
  return createPrivateKey({ key, format: 'der', type: 'pkcs8' })
}
