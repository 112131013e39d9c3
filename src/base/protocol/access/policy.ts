import { ByteReader, ByteWriter, equalBytes, Malformed } from '../bytes.ts'
import { ADDRESS_BYTES_MAX, ADDRESSES_MAX, type ClusterMap, ID_BYTES_MAX } from '../cluster-map.ts'
import type { NodeId } from '../ids.ts'
import { KEY_BYTES_MAX } from '../limits.ts'

export const KEY_PERMISSIONS = ['read', 'write', 'lock'] as const
export type KeyPermission = (typeof KEY_PERMISSIONS)[number]

/** `read`, `write` and `lock` are lists of key prefixes. */
export interface Role extends Readonly<Record<KeyPermission, readonly Uint8Array[]>> {
  readonly name: string
  readonly monitor: boolean
  /** Includes all other permissions. */
  readonly admin: boolean
  /** The most requests per second that a node serves for each user of this role. */
  readonly rate?: number | undefined
}

export interface StoredToken {
  /** The SHA-256 of the token's secret. */
  readonly hash: Uint8Array
  /** Unix ms, or 0 if the token does not expire. */
  readonly expiresAt: number
  /** The public Ed25519 key of the tokens that this one issues to visitors, if it may. */
  readonly issuerKey?: Uint8Array | undefined
}

export interface User {
  readonly name: string
  readonly roles: readonly string[]
  readonly token: StoredToken
}

/** The addresses at which a node accepts clients that have a token. */
export interface ClientListener {
  readonly node: NodeId
  readonly addresses: readonly string[]
  /** The SHA-256 of the secret that `keymesh auth recover` derives from the node's private key. */
  readonly recoveryHash: Uint8Array
}

/** Who may do what. It is stored in the cluster map, but omitted from the maps of clients. */
export interface Policy {
  /** Whether callers without a token are refused. */
  readonly isEnabled: boolean
  /**
   * The private Ed25519 keys with which nodes prove that they belong to the cluster. New tokens
   * contain the public half of the first key. The other keys were restored from backups of users.
   */
  readonly identityKeys: readonly Uint8Array[]
  readonly roles: readonly Role[]
  readonly users: readonly User[]
  readonly listeners: readonly ClientListener[]
  /** The nodes that may join. If undefined, any node with the cluster key may. */
  readonly admitted?: readonly NodeId[] | undefined
}

export const EMPTY_POLICY: Policy = {
  isEnabled: false,
  identityKeys: [],
  roles: [],
  users: [],
  listeners: []
}

/** The length of a token's secret, of its hash, and of an identity key. */
export const SECRET_BYTES = 32
export const POLICY_BYTES_MAX = 1024 * 1024
export const IDENTITY_KEYS_MAX = 64
export const NAME_RULE =
  '1 to 64 letters, digits or the symbols "._@+-", beginning with a letter or digit'

const NAME = /^[A-Za-z0-9][A-Za-z0-9._@+-]{0,63}$/
const MONITOR = 1
const ADMIN = 2
const HAS_RATE = 4

/** Format 2 needs cluster version 4. It is written only if format 1 cannot hold the data. */
export type PolicyFormat = 1 | 2

/** The version that is needed to read an encoded policy. */
export const policySince = ([format]: Uint8Array): number => (format === 1 ? 2 : 4)

export const tokenFormat = ({ issuerKey }: StoredToken): PolicyFormat =>
  issuerKey === undefined ? 1 : 2

export const roleFormat = ({ rate }: Role): PolicyFormat => (rate === undefined ? 1 : 2)

export function policyFormat({ users, roles, admitted }: Policy): PolicyFormat {
  const formats = [...users.map(({ token }) => tokenFormat(token)), ...roles.map(roleFormat)]
  return formats.includes(2) || admitted !== undefined ? 2 : 1
}

/** The admitted nodes that have never joined. */
export const unusedAdmissions = ({ admitted }: Policy, { nodes }: ClusterMap): Policy['admitted'] =>
  admitted?.filter((node) => !nodes.some(({ id }) => id === node))

export const isName = (text: string): boolean => NAME.test(text)

export const isExpired = ({ expiresAt }: StoredToken, now: number): boolean =>
  expiresAt !== 0 && now >= expiresAt

/**
 * Layout: format u8 · isEnabled u8 · counted lists of identity keys, roles, users, listeners · in
 * format 2: joins need approval u8 · [counted admitted nodes].
 */
export function encodePolicy(policy: Policy): Uint8Array {
  const format = policyFormat(policy)
  const writer = new ByteWriter(1024).u8(format).u8(policy.isEnabled ? 1 : 0)
  writeList(writer, policy.identityKeys, (to, key) => to.raw(key))
  writeList(writer, policy.roles, writeRole)
  writeList(writer, policy.users, (to, user) => writeUser(to, user, format))
  writeList(writer, policy.listeners, writeListener)
  if (policy.admitted !== undefined) writeTexts(writer.u8(1), policy.admitted)
  else if (format === 2) writer.u8(0)
  return writer.finish()
}

/** Throws Malformed. */
export function decodePolicy(bytes: Uint8Array): Policy {
  const reader = new ByteReader(bytes)
  const format = reader.u8()
  if (format !== 1 && format !== 2)
    throw new Malformed('the users and roles have an unknown format version')
  const policy = {
    isEnabled: reader.boolean(),
    identityKeys: readList(reader, readSecret, IDENTITY_KEYS_MAX),
    roles: readList(reader, readRole),
    users: readList(reader, () => readUser(reader, format)),
    listeners: readList(reader, readListener),
    ...(format === 2 && reader.boolean() && { admitted: readList(reader, readNodeId) })
  }
  if (policyFormat(policy) !== format)
    throw new Malformed('the users and roles are marked with the wrong format')
  reader.end()
  return policy
}

/** Throws Malformed. */
export function policyOf({ policy }: { readonly policy?: Uint8Array | undefined }): Policy {
  return policy === undefined ? EMPTY_POLICY : decodePolicy(policy)
}

/** Layout: name · flags u8 · [rate varint] · counted lists of read, write and lock prefixes. */
export function writeRole(writer: ByteWriter, role: Role): void {
  const flags = (role.monitor ? MONITOR : 0) | (role.admin ? ADMIN : 0)
  writer.text(role.name)
  if (role.rate === undefined) writer.u8(flags)
  else writer.u8(flags | HAS_RATE).varint(role.rate)
  for (const permission of KEY_PERMISSIONS) {
    writeList(writer, role[permission], (to, prefix) => to.bytes(prefix))
  }
}

export function readRole(reader: ByteReader): Role {
  const name = readName(reader)
  const flags = reader.flags(MONITOR | ADMIN | HAS_RATE)
  const limit = (flags & HAS_RATE) === 0 ? {} : { rate: reader.varint() }
  if (limit.rate === 0) throw new Malformed('a rate must be at least 1')
  const prefixes = () => readList(reader, () => new Uint8Array(reader.bytes(KEY_BYTES_MAX)))
  const keys = { read: prefixes(), write: prefixes(), lock: prefixes() }
  return { name, ...keys, ...limit, monitor: (flags & MONITOR) !== 0, admin: (flags & ADMIN) !== 0 }
}

/** Layout: name · counted role names · token. */
export function writeUser(
  writer: ByteWriter,
  { name, roles, token }: User,
  format: PolicyFormat
): void {
  writeTexts(writer.text(name), roles)
  writeToken(writer, token, format)
}

export function readUser(reader: ByteReader, format: PolicyFormat): User {
  return {
    name: readName(reader),
    roles: readList(reader, readName),
    token: readToken(reader, format)
  }
}

/** Layout: hash 32 bytes · expiresAt varint · in format 2: is an issuer u8 · [issuerKey]. */
export function writeToken(writer: ByteWriter, token: StoredToken, format: PolicyFormat): void {
  writer.raw(token.hash).varint(token.expiresAt)
  if (token.issuerKey !== undefined) writer.u8(1).raw(token.issuerKey)
  else if (format === 2) writer.u8(0)
}

export function readToken(reader: ByteReader, format: PolicyFormat): StoredToken {
  const token = { hash: readSecret(reader), expiresAt: reader.varint() }
  return format === 2 && reader.boolean() ? { ...token, issuerKey: readSecret(reader) } : token
}

/** Layout: node · counted addresses · recoveryHash 32 bytes. */
export function writeListener(writer: ByteWriter, listener: ClientListener): void {
  writeTexts(writer.text(listener.node), listener.addresses)
  writer.raw(listener.recoveryHash)
}

export function readListener(reader: ByteReader): ClientListener {
  return {
    node: readNodeId(reader),
    addresses: readList(reader, () => reader.text(ADDRESS_BYTES_MAX), ADDRESSES_MAX),
    recoveryHash: readSecret(reader)
  }
}

export function readName(reader: ByteReader): string {
  const name = reader.text()
  if (!isName(name)) throw new Malformed(`a name must have ${NAME_RULE}`)
  return name
}

export const readNodeId = (reader: ByteReader): NodeId => reader.text(ID_BYTES_MAX)

export const readSecret = (reader: ByteReader): Uint8Array =>
  new Uint8Array(reader.raw(SECRET_BYTES))

export function writeTexts(writer: ByteWriter, texts: readonly string[]): void {
  writeList(writer, texts, (to, text) => to.text(text))
}

export function writeList<T>(
  writer: ByteWriter,
  items: readonly T[],
  write: (writer: ByteWriter, item: T) => void
): void {
  writer.varint(items.length)
  for (const item of items) write(writer, item)
}

export function readList<T>(
  reader: ByteReader,
  read: (reader: ByteReader) => T,
  max = reader.remaining
): readonly T[] {
  return reader.list(max, read)
}

/** Adds users, roles and identity keys. They replace those of the same name. */
export function withImported(policy: Policy, { identityKeys, roles, users }: Policy): Policy {
  const isNew = (key: Uint8Array) => !policy.identityKeys.some((own) => equalBytes(own, key))
  return {
    ...policy,
    identityKeys: [...policy.identityKeys, ...identityKeys.filter(isNew)],
    roles: merged(policy.roles, roles),
    users: merged(policy.users, users)
  }
}

/** Merges both lists and sorts by name. An added item replaces the item of the same name. */
export function merged<T extends { readonly name: string }>(
  items: readonly T[],
  added: readonly T[]
): readonly T[] {
  const byName = new Map([...items, ...added].map((item) => [item.name, item]))
  return [...byName.values()].sort((a, b) => (a.name < b.name ? -1 : 1))
}
