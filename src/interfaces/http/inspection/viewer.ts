import type { KeyPermission } from '../../../base/protocol/access/policy.ts'
import { errorOf, KeyMeshError } from '../../../base/protocol/errors.ts'
import type { Identity, JsonKey } from '../../../base/protocol/inspection/api.ts'
import type { Action } from '../../../core/auth/permissions.ts'
import { keyText } from '../../../core/state/rows/row-keys.ts'
import { type Backend, NO_MAP } from '../../backend/backend.ts'
import type { KeyDisplay } from '../../inspection/cluster/activity.ts'
import { Survey } from '../../inspection/cluster/survey.ts'
import type { ClusterDeps } from '../../inspection/ports.ts'
import { type KeyText, keyBytes, type LockFilter } from '../../inspection/queries.ts'
import type { INSPECTION_API } from '../api/inspection.ts'
import { PAGE_ENTRIES_DEFAULT } from '../api/scans.ts'
import type { ValuesOf } from '../api/types.ts'
import type { EndpointCall } from '../endpoint-call.ts'
import { jsonBytes } from '../json-bytes.ts'
import { decodeBound } from '../ranges.ts'

export type ViewerQuery = ValuesOf<typeof INSPECTION_API.listLocks.query>

/** One request to inspect the cluster: its parameters, and what its caller may see. */
export class Viewer implements KeyDisplay {
  readonly backend: Backend
  readonly deps: ClusterDeps
  readonly query: ViewerQuery
  readonly trace: string
  readonly limit: number
  readonly prefix: KeyText
  readonly key: KeyText | undefined
  readonly #timeoutMs: number

  /** Throws BadRequest, or KeyMeshError if the node has no cluster map. */
  constructor({ backend, options }: Pick<EndpointCall, 'backend' | 'options'>, query: ViewerQuery) {
    const { prefix = '', key, encoding, limit = PAGE_ENTRIES_DEFAULT } = query
    this.prefix = keyText(decodeBound(prefix, 'prefix', encoding))
    this.key = key && keyText(decodeBound(key, 'key', encoding))
    if (backend.inspection === undefined || backend.map() === undefined) throw errorOf(NO_MAP)
    this.backend = backend
    this.deps = backend.inspection
    this.query = query
    this.trace = options.trace
    this.#timeoutMs = options.timeoutMs
    this.limit = limit
  }

  readonly format = (key: KeyText): JsonKey =>
    this.query.encoding === undefined
      ? jsonBytes(keyBytes(key))
      : Buffer.from(key, 'latin1').toString('base64url')

  readonly mayRead = (key: KeyText): boolean =>
    this.backend.caller?.check([{ permission: 'read', key: keyBytes(key) }]) === undefined

  survey(): Survey {
    return new Survey(this.deps, this.#timeoutMs)
  }

  /** Checks the permissions for `action`, runs it, and audits its outcome. */
  async perform<T>(action: Action, run: () => Promise<T>): Promise<T> {
    const { caller } = this.backend
    const refusal = caller?.authorize(action, this.trace)
    if (refusal !== undefined) throw errorOf(refusal)
    try {
      const result = await run()
      caller?.record(action, 'ok', this.trace)
      return result
    } catch (error) {
      caller?.record(action, error instanceof KeyMeshError ? error.code : 'internal', this.trace)
      throw error
    }
  }

  identity(): Identity {
    const { backend, deps } = this
    const prefixes = (permission: KeyPermission) =>
      this.#prefixes(permission).map((key) => jsonBytes(keyBytes(key)))
    const nodes =
      backend.map()?.nodes.filter(({ state, http }) => state !== 'removed' && http !== '') ?? []
    return {
      user: backend.caller?.principal || null,
      roles: backend.caller?.roles.map(({ name }) => name) ?? [],
      admin: this.#has('admin'),
      monitor: this.#has('monitor'),
      read: prefixes('read'),
      write: prefixes('write'),
      lock: prefixes('lock'),
      clusterId: backend.clusterId(),
      node: deps.self,
      endpoints: nodes.map(({ id, http }) => ({ node: id, http }))
    }
  }

  /** Selects the lock `key`, or else the locks with `prefix` that the caller may see. */
  lockFilter(key: KeyText | undefined): LockFilter & { readonly offset: number } {
    const { prefix, limit } = this
    const { sort = 'waiters', offset = 0 } = this.query
    if (key !== undefined) return { prefixes: [key], isExact: true, sort, offset: 0, limit }
    const permitted = this.#prefixes('lock')
    const prefixes = permitted.some((one) => prefix.startsWith(one))
      ? [prefix]
      : permitted.filter((one) => one.startsWith(prefix))
    return { prefixes, isExact: false, sort, offset, limit }
  }

  #has(permission: 'admin' | 'monitor'): boolean {
    return this.backend.caller?.check([{ permission }]) === undefined
  }

  #prefixes(permission: KeyPermission): readonly KeyText[] {
    if (this.#has('admin')) return ['']
    return [...new Set(this.backend.caller?.prefixes(permission).map(keyText))].sort()
  }
}

export function lockListAction(key: KeyText | undefined): Action {
  const needs = key === undefined ? [] : [{ permission: 'lock', key: keyBytes(key) } as const]
  return { call: 'list locks', category: 'read', needs }
}

/** Pass the category `read` for a call that reveals key names, so that it is audited as a read. */
export function monitorAction(call: string, category: 'read' | 'other' = 'other'): Action {
  return { call, category, needs: [{ permission: 'monitor' }] }
}
