import type { Socket } from 'node:net'
import { setTimeout as delay } from 'node:timers/promises'
import { errorOf, failure } from '../../base/protocol/errors.ts'
import type { AccessControl } from '../../core/auth/access-control.ts'
import type { Caller } from '../../core/auth/caller.ts'
import { type Backend, NO_MAP } from '../backend/backend.ts'
import { clientOf } from '../backend/client.ts'
import { AccessKeys, decryptSecret, type MasterKeys, type StoredKey } from './access-keys.ts'
import { S3Error } from './errors.ts'
import type { Form } from './form.ts'
import type { S3Request } from './request.ts'
import {
  policySignature,
  requestSignature,
  type Signature,
  type SignatureChain
} from './signature.ts'
import { policySignatureV2, urlSignatureV2 } from './signature-v2.ts'

type LoginOrigin = Parameters<AccessControl['loginAs']>[1]

const NOT_SIGNED = failure('unauthenticated', 'the request is not signed; see "keymesh s3 add-key"')

export interface Identity {
  readonly caller: Caller
  readonly prefix: string
  readonly signatures: SignatureChain | undefined
}

/**
 * Verifies request signatures. Access keys are not cached, so a removed one is refused immediately.
 */
export class Authenticator {
  readonly #access: AccessControl | undefined
  readonly #backend: Pick<Backend, 'date'>
  readonly #keys: AccessKeys
  readonly #masterKeys: MasterKeys
  /**
   * Each connection's latest login. It is reused while the access key stays the same, so the audit
   * log gets no login per request.
   */
  readonly #logins = new WeakMap<Socket, { readonly id: string; readonly caller: Caller }>()

  constructor(backend: Backend, masterKeys: MasterKeys) {
    this.#access = backend.access
    this.#backend = backend
    this.#keys = new AccessKeys(clientOf(backend), () => backend.access?.policy.removedKeys)
    this.#masterKeys = masterKeys
  }

  async authenticate(
    request: S3Request,
    form: Form | undefined,
    requestId: string
  ): Promise<Identity> {
    const access = this.#access
    if (access === undefined || access.epoch === 0) throw errorOf(NO_MAP)
    const { socket } = request.raw
    const origin = { address: socket.remoteAddress ?? '', via: 's3', requestId } as const
    // Refuse an unsigned request, but do not count it as a failed login: it may be a load
    // balancer's health check.
    if (!isSigned(request, form)) {
      const action = { call: 'unknown', category: 'other', needs: [] } as const
      access.anonymous(origin).recordRefusal(action, NOT_SIGNED, requestId)
      throw errorOf(NOT_SIGNED)
    }
    const { key, signatures } = await this.#verify(request, form).catch(async (error: unknown) => {
      if (error instanceof S3Error) await delay(access.onFailedLogin(origin))
      throw error
    })
    const known = this.#logins.get(socket)
    const isKnown = known?.id === key.id && known.caller.check([]) === undefined
    const caller = isKnown ? known.caller : login(access, key, origin)
    this.#logins.set(socket, { id: key.id, caller })
    if (key.user === null) access.onTokenlessUse(caller.origin)
    return { caller, prefix: key.prefix, signatures }
  }

  async #verify(request: S3Request, form: Form | undefined) {
    const signature = signatureOf(request, form, this.#backend.date())
    const key = await this.#keys.find(signature.keyId)
    if (key === undefined) {
      throw new S3Error(
        'InvalidAccessKeyId',
        'there is no such access key; see "keymesh s3 --help"'
      )
    }
    const secret = decryptSecret(this.#masterKeys, key)
    if (secret === undefined) {
      const advice = 'the nodes and "keymesh s3 add-key" need the same --s3-master-key-file'
      throw new S3Error('InvalidAccessKeyId', `this node cannot decrypt the access key; ${advice}`)
    }
    return { key, signatures: signature.verify(secret) }
  }
}

function isSigned({ headers, query }: S3Request, form: Form | undefined): boolean {
  if (form !== undefined) return form.fields.has('policy')
  return Boolean(headers.authorization) || query.has('X-Amz-Algorithm') || query.has('Signature')
}

function signatureOf(request: S3Request, form: Form | undefined, now: number): Signature {
  if (form !== undefined) {
    const parse = form.fields.has('awsaccesskeyid') ? policySignatureV2 : policySignature
    return parse((name) => form.required(name))
  }
  const isV2 = request.headers.authorization === undefined && !request.query.has('X-Amz-Algorithm')
  return (isV2 ? urlSignatureV2 : requestSignature)(request, now)
}

function login(access: AccessControl, { user }: StoredKey, origin: LoginOrigin): Caller {
  const result = access.loginAs(user ?? undefined, origin)
  if (!result.ok) throw errorOf(result.failure)
  return result.caller
}
