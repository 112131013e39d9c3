import type { Identity, KeyListing } from '../../base/protocol/inspection/api.ts'
import type { Api } from './connection/api.ts'
import { isAllowed, prefixesOf } from './connection/session.ts'
import { BASE64URL, findLayer } from './keys/records.ts'
import { type CustomStores, STORES } from './route.ts'
import { fromBase64url, toBase64url } from './text/bytes.ts'

const PREFIXES_MAX = 16
const FOLDERS_PER_PREFIX_MAX = 16

/**
 * Looks for a store of each layer whose default store the user may not read, at the readable
 * prefixes and one folder below them. Shows each store as soon as it is found.
 */
export async function findCustomStores(
  api: Api,
  identity: Identity,
  signal: AbortSignal,
  show: (stores: CustomStores) => void
): Promise<CustomStores> {
  const unreadable = Object.entries(STORES).filter(([, key]) => !isAllowed(identity, 'read', key))
  const missing = new Set(unreadable.map(([name]) => name))
  const own = prefixesOf(identity, 'read').slice(0, PREFIXES_MAX)
  const candidates = [...own]
  let stores: CustomStores = {}
  for (const [i, prefix] of candidates.entries()) {
    if (missing.size === 0 || signal.aborted) break
    const layer = await findLayer(api, prefix)
    if (layer === null && i < own.length) candidates.push(...(await foldersIn(api, prefix, signal)))
    if (layer === null || !missing.delete(layer.name)) continue
    stores = { ...stores, [layer.name]: layer.prefix }
    show(stores)
  }
  return stores
}

async function foldersIn(api: Api, prefix: string, signal: AbortSignal): Promise<string[]> {
  const limit = FOLDERS_PER_PREFIX_MAX
  const query = { ...BASE64URL, prefix: toBase64url(prefix), delimiter: ':/', limit }
  const { folders } = await api.json<KeyListing>('/v1/kv', { query, signal })
  return folders.map((folder) => fromBase64url(folder.prefix))
}
