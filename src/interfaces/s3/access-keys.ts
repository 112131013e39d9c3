import { createCipheriv, createDecipheriv, randomBytes } from 'node:crypto'
import type { Policy } from '../../base/protocol/access/policy.ts'
import { invalid } from '../../base/protocol/errors.ts'
import type { KeyMesh } from '../../client/api/api.ts'
import type { CallOptions } from '../../client/api/key-api.ts'
import { derive } from '../../client/auth/cryptography.ts'
import { bytes } from '../../client/codecs/codecs.ts'
import { claimPrefix } from '../../client/keys/claim-prefix.ts'

export interface AccessKeyInfo {
  readonly id: string
  /** The user whose permissions apply. If null, the access key has those of an anonymous caller. */
  readonly user: string | null
  /** The prefix of the file store that holds the buckets. */
  readonly prefix: string
  readonly created: string
}

/**
 * An access key with its secret. The secret is encrypted rather than hashed, because Signature V4
 * needs the original.
 */
export interface StoredKey extends AccessKeyInfo {
  /** The nonce, the authentication tag and the encrypted secret, in base64. */
  readonly encrypted: string
}

/** The first key encrypts. All of them decrypt. */
export type MasterKeys = readonly [Uint8Array, ...Uint8Array[]]

/**
 * Access keys are stored outside the file stores, whose users must not remove them. A record can be
 * written back, so it counts only while `Policy.removedKeys` lacks its id.
 */
const PREFIX = 's3-keys/'
const ID_START = 'KM'
export const ID = /^KM[0-9A-F]{18}$/
const CIPHER = 'aes-256-gcm'
const NONCE_BYTES = 12
const TAG_BYTES = 16

export class AccessKeys {
  readonly #keys: KeyMesh<Uint8Array>
  readonly #root: KeyMesh
  readonly #call: CallOptions
  readonly #removed: () => Policy['removedKeys']

  constructor(
    kv: Pick<KeyMesh, 'namespace'>,
    removed: () => Policy['removedKeys'],
    call: CallOptions = {}
  ) {
    this.#removed = removed
    this.#root = kv.namespace('')
    this.#keys = kv.namespace(PREFIX, { codec: bytes })
    this.#call = call
  }

  async add(masterKeys: MasterKeys, owner: Pick<AccessKeyInfo, 'user' | 'prefix'>) {
    const layout = { name: 's3', format: 1, sections: [ID_START] }
    await claimPrefix(this.#root, PREFIX, layout, this.#call)
    const others = await this.#all()
    if (others.length > 0 && others.every((key) => decryptSecret(masterKeys, key) === undefined)) {
      throw invalid(
        'the existing access keys were encrypted with another master key; use the same ' +
          'master key file as the nodes, or remove the existing access keys first'
      )
    }
    // The id and the secret have the lengths that AWS uses, which some clients check.
    const id = ID_START + randomBytes(9).toString('hex').toUpperCase()
    const secret = randomBytes(20).toString('hex')
    const info = { id, ...owner, created: new Date().toISOString() }
    const nonce = randomBytes(NONCE_BYTES)
    const cipher = createCipheriv(CIPHER, cipherKeyOf(masterKeys[0], info), nonce)
    const text = Buffer.concat([cipher.update(secret), cipher.final()])
    const encrypted = Buffer.concat([nonce, cipher.getAuthTag(), text]).toString('base64')
    const record = Buffer.from(JSON.stringify({ ...info, encrypted }))
    await this.#keys.put(id, record, { ...this.#call, ifRevision: 0 })
    return { id, secret }
  }

  async find(id: string): Promise<StoredKey | undefined> {
    const record = ID.test(id) ? await this.#keys.get(id, this.#call) : undefined
    return record && this.#parse(id, record)
  }

  async list(): Promise<AccessKeyInfo[]> {
    return (await this.#all()).map(({ encrypted: _, ...info }) => info)
  }

  async remove(id: string): Promise<boolean> {
    return (await this.#keys.delete(id, this.#call)).existed
  }

  async #all(): Promise<StoredKey[]> {
    const keys: StoredKey[] = []
    const entries = this.#keys.scan({ prefix: ID_START, ...this.#call })
    for await (const { key: id, value } of entries) {
      const key = this.#parse(id, value)
      if (key !== undefined) keys.push(key)
    }
    return keys
  }

  /** A record that is no access key must not keep an admin from listing and removing the keys. */
  #parse(id: string, record: Uint8Array): StoredKey | undefined {
    if (this.#removed()?.includes(id)) return undefined
    try {
      const key: StoredKey | null = JSON.parse(Buffer.from(record).toString())
      if (key?.id !== id) return undefined
      const texts = [key.user ?? '', key.prefix, key.created, key.encrypted]
      return texts.every((text) => typeof text === 'string') ? key : undefined
    } catch {
      return undefined
    }
  }
}

/** Returns undefined if no master key fits, or if the record has been altered. */
export function decryptSecret(masterKeys: MasterKeys, key: StoredKey): string | undefined {
  return masterKeys.map((masterKey) => decrypt(masterKey, key)).find(Boolean)
}

function decrypt(masterKey: Uint8Array, key: StoredKey): string | undefined {
  try {
    const bytes = Buffer.from(key.encrypted, 'base64')
    const nonce = bytes.subarray(0, NONCE_BYTES)
    const options = { authTagLength: TAG_BYTES }
    const decipher = createDecipheriv(CIPHER, cipherKeyOf(masterKey, key), nonce, options)
    decipher.setAuthTag(bytes.subarray(NONCE_BYTES, NONCE_BYTES + TAG_BYTES))
    return `${decipher.update(bytes.subarray(NONCE_BYTES + TAG_BYTES))}${decipher.final()}`
  } catch {
    return undefined
  }
}

/**
 * Derives the key that encrypts the secret. If someone alters the record's id, user or prefix, the
 * secret can no longer be decrypted.
 */
const cipherKeyOf = (masterKey: Uint8Array, { id, user, prefix }: AccessKeyInfo): Uint8Array =>
  derive(masterKey, 's3 access key', JSON.stringify([id, user, prefix]))
