import { unreachable } from '../../platform/assert.ts'
import { ByteReader, ByteWriter, Malformed } from '../bytes.ts'
import type { NodeId } from '../ids.ts'
import {
  type ClientListener,
  decodePolicy,
  encodePolicy,
  POLICY_BYTES_MAX,
  type Policy,
  type PolicyFormat,
  policyFormat,
  type Role,
  readList,
  readListener,
  readName,
  readNodeId,
  readRole,
  readSecret,
  readToken,
  readUser,
  roleFormat,
  type StoredToken,
  tokenFormat,
  type User,
  writeListener,
  writeRole,
  writeTexts,
  writeToken,
  writeUser
} from './policy.ts'

/** A change of the access policy. Its `type` is also its name in the audit log. */
export type PolicyChange =
  | { readonly type: 'role add' | 'role set'; readonly role: Role }
  | { readonly type: 'role remove' | 'user remove'; readonly name: string }
  /**
   * `identityKey` is a random private key. It becomes the cluster's identity key if there is none.
   */
  | { readonly type: 'user add'; readonly user: User; readonly identityKey: Uint8Array }
  | { readonly type: 'user set'; readonly name: string; readonly roles: readonly string[] }
  | { readonly type: 'user token'; readonly name: string; readonly token: StoredToken }
  /** Adds the users, roles and identity keys of `policy`, replacing those of the same name. */
  | { readonly type: 'user import'; readonly policy: Policy }
  /**
   * Like `user import`, but removes all other users and roles. It is refused unless the cluster map
   * has `epoch`, and always raises that, so that no earlier change of this type can follow it.
   */
  | { readonly type: 'user mirror'; readonly policy: Policy; readonly epoch: number }
  /** `now` (Unix ms) is used to check that an admin has a token that has not expired. */
  | { readonly type: 'auth enable'; readonly now: number }
  | { readonly type: 'auth disable' }
  | { readonly type: 'listen'; readonly listener: ClientListener }
  | { readonly type: 'cluster joining'; readonly needsApproval: boolean }
  | { readonly type: 'cluster admit'; readonly node: NodeId; readonly isAdmitted: boolean }

/** These values are encoded as their index, so never reorder them. */
const TYPES: readonly PolicyChange['type'][] = [
  'role add',
  'role set',
  'role remove',
  'user add',
  'user set',
  'user token',
  'user remove',
  'user import',
  'auth enable',
  'auth disable',
  'listen',
  'cluster joining',
  'cluster admit',
  'user mirror'
]

/** Added to the type of a change in format 2, so that older readers reject it. */
const FORMAT_2 = 0x80

/** The cluster version that an encoded change requires. */
export function policyChangeSince([type = 0]: Uint8Array): number {
  if (TYPES[type % FORMAT_2] === 'user mirror') return 5
  return type < FORMAT_2 ? 2 : 4
}

function formatOf(change: PolicyChange): PolicyFormat {
  if (change.type === 'cluster joining' || change.type === 'cluster admit') return 2
  if ('role' in change) return roleFormat(change.role)
  if ('user' in change) return tokenFormat(change.user.token)
  if ('token' in change) return tokenFormat(change.token)
  return 'policy' in change ? policyFormat(change.policy) : 1
}

/** Layout: type u8 · the fields in the order of their declaration. */
export function encodePolicyChange(change: PolicyChange): Uint8Array {
  const format = formatOf(change)
  const writer = new ByteWriter().u8(TYPES.indexOf(change.type) + (format === 2 ? FORMAT_2 : 0))
  switch (change.type) {
    case 'role add':
    case 'role set':
      writeRole(writer, change.role)
      break
    case 'role remove':
    case 'user remove':
      writer.text(change.name)
      break
    case 'user add':
      writeUser(writer, change.user, format)
      writer.raw(change.identityKey)
      break
    case 'user set':
      writeTexts(writer.text(change.name), change.roles)
      break
    case 'user token':
      writeToken(writer.text(change.name), change.token, format)
      break
    case 'user import':
      writer.bytes(encodePolicy(change.policy))
      break
    case 'user mirror':
      writer.bytes(encodePolicy(change.policy)).varint(change.epoch)
      break
    case 'auth enable':
      writer.varint(change.now)
      break
    case 'auth disable':
      break
    case 'listen':
      writeListener(writer, change.listener)
      break
    case 'cluster joining':
      writer.u8(Number(change.needsApproval))
      break
    case 'cluster admit':
      writer.text(change.node).u8(Number(change.isAdmitted))
      break
    default:
      unreachable(change)
  }
  return writer.finish()
}

/** Throws Malformed. */
export function decodePolicyChange(bytes: Uint8Array): PolicyChange {
  const reader = new ByteReader(bytes)
  const tag = reader.u8()
  const format = tag < FORMAT_2 ? 1 : 2
  const type = TYPES[tag % FORMAT_2]
  if (type === undefined) throw new Malformed('unknown change of users or roles')
  const change = readFields(reader, type, format)
  if (formatOf(change) !== format) throw new Malformed('the change is marked with the wrong format')
  reader.end()
  return change
}

function readFields(
  reader: ByteReader,
  type: PolicyChange['type'],
  format: PolicyFormat
): PolicyChange {
  switch (type) {
    case 'role add':
    case 'role set':
      return { type, role: readRole(reader) }
    case 'role remove':
    case 'user remove':
      return { type, name: readName(reader) }
    case 'user add':
      return { type, user: readUser(reader, format), identityKey: readSecret(reader) }
    case 'user set':
      return { type, name: readName(reader), roles: readList(reader, readName) }
    case 'user token':
      return { type, name: readName(reader), token: readToken(reader, format) }
    case 'user import':
      return { type, policy: decodePolicy(reader.bytes(POLICY_BYTES_MAX)) }
    case 'user mirror':
      return { type, policy: decodePolicy(reader.bytes(POLICY_BYTES_MAX)), epoch: reader.varint() }
    case 'auth enable':
      return { type, now: reader.varint() }
    case 'auth disable':
      return { type }
    case 'listen':
      return { type, listener: readListener(reader) }
    case 'cluster joining':
      return { type, needsApproval: reader.boolean() }
    case 'cluster admit':
      return { type, node: readNodeId(reader), isAdmitted: reader.boolean() }
    default:
      return unreachable(type)
  }
}
