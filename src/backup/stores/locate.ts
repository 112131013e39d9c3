import type { CallOptions, KeyMesh } from '../../client/api.ts'
import { MARKER } from '../../client/claim-prefix.ts'
import { errorCode } from '../../platform/errors.ts'
import { concatBytes, startsWith, utf8, utf8Text } from '../../protocol/bytes.ts'
import { toByteString, toBytes } from '../../redis/engine/byte-string.ts'
import { quoteKey, type Selection } from '../selection.ts'
import { type Layer, layerOf } from './layers.ts'
import { refusal, type StoreContext, type StoreSelection } from './store-restore.ts'

export interface Cluster {
  readonly kv: KeyMesh<Uint8Array>
  readonly call: CallOptions
}

export interface FoundStore {
  readonly prefix: string
  readonly layer: Layer
}

export interface LocatedStore extends StoreSelection {
  readonly layer: Layer
}

/** Stores with a longer prefix are not looked for in the cluster. */
const PREFIX_LENGTH_MAX = 256
const CANDIDATES_MAX = 10_000
/** Matches a key of a store other than the record of a file, and captures the store's prefix. */
const STORE_KEY = new RegExp(
  `^([^{]*?)(?:${[
    String.raw`(?:c/[0-9a-f]{32}/\d+|[up]/\{[0-9a-f]{32}\}\w+)$`,
    String.raw`[rv]/[^/]+/\{[^}]+\.\d+\}`,
    String.raw`i/[^/]+/\d+/[bu]?\{`,
    String.raw`c/\{[^}]*\}(?:in/|out/|will$)`,
    String.raw`[ms]/\{mqtt\.`
  ].join('|')})`
)
/** Sections whose keys have no typical form, each with the start of its values. */
const JSON_SECTIONS = [
  ['m/', utf8('{"type":')],
  ['c/', utf8('{"version":')]
] as const
const DEFAULT_PREFIXES = ['files/', 'tables/', 'mqtt/']

export const describeStore = ({ prefix, layer }: FoundStore): string =>
  `the ${layer.noun} at ${JSON.stringify(prefix)}`

/** A caller who may not read the marker learns nothing, and so sees no store. */
export async function layerAt({ kv, call }: Cluster, prefix: string): Promise<Layer | undefined> {
  try {
    const marker = await kv.get(prefix + MARKER, call)
    return layerOf(marker && utf8Text(marker))
  } catch (error) {
    if (errorCode(error) === 'forbidden') return undefined
    throw error
  }
}

/** Returns the store of the cluster whose prefix `key` begins with. */
export async function storeAround(
  cluster: Cluster,
  key: Uint8Array
): Promise<FoundStore | undefined> {
  const [text = ''] = new TextDecoder().decode(key).split(/[{\ufffd]/, 1)
  const characters = [...text].slice(0, PREFIX_LENGTH_MAX)
  for (let length = 0; length <= characters.length; length++) {
    const prefix = characters.slice(0, length).join('')
    const layer = await layerAt(cluster, prefix)
    if (layer !== undefined) return { prefix, layer }
  }
  return undefined
}

/** Finds the stores of the cluster that keys would be written into, without a scan. */
export class StoreFinder {
  /** The possible prefixes of stores, as byte strings. */
  readonly #candidates = new Set<string>()

  get hasCandidates(): boolean {
    return this.#candidates.size > 0
  }

  add({ key, value }: { readonly key: Uint8Array; readonly value: Uint8Array }): void {
    if (!key.includes(0x2f) || this.#candidates.size >= CANDIDATES_MAX) return
    const text = toByteString(key)
    const prefix = DEFAULT_PREFIXES.find((one) => text.startsWith(one)) ?? STORE_KEY.exec(text)?.[1]
    if (prefix !== undefined) this.#candidates.add(prefix)
    for (const [section, start] of JSON_SECTIONS) {
      if (!startsWith(value, start)) continue
      for (let at = text.indexOf(section); at >= 0; at = text.indexOf(section, at + 1)) {
        this.#candidates.add(text.slice(0, at))
      }
    }
  }

  async find(cluster: Cluster): Promise<FoundStore[]> {
    const stores: FoundStore[] = []
    for (const candidate of this.#candidates) {
      const prefix = utf8Text(toBytes(candidate))
      if (prefix === undefined || prefix.length > PREFIX_LENGTH_MAX) continue
      const layer = await layerAt(cluster, prefix)
      if (layer !== undefined) stores.push({ prefix, layer })
    }
    return stores
  }
}

/**
 * Returns the stores, or the part of one store, that a selection of keys covers. Rejects if the
 * selection would break a store of the cluster.
 */
export async function locateStores(
  context: StoreContext,
  selection: Selection
): Promise<LocatedStore[]> {
  const { from, to } = selection
  const saved = [...(await context.backup.markers())].flatMap(([prefix, marker]) => {
    const layer = layerOf(marker)
    return layer === undefined ? [] : [{ prefix, layer }]
  })
  const whole = saved.flatMap((store) => wholeStore(store, selection))
  for (const store of whole) await checkTarget(context, store)
  const around = await storeAround(context, to)
  if (whole.some(({ target }) => target === around?.prefix)) return whole
  const source =
    saved.find(({ prefix }) => startsWith(from, utf8(prefix))) ?? (await storeAround(context, from))
  if (source === undefined || isAt(from, source) || whole.length > 0) {
    if (around === undefined || (context.deletesOthers && isAt(to, around))) return whole
    throw refusal(`the keys would be written into ${describeStore(around)}; choose another prefix`)
  }
  const part = partOfStore(context, source, around, selection)
  for (const store of part) await checkTarget(context, store)
  return part
}

/** Rejects if another store of the cluster is in the way. */
export async function checkTarget(cluster: Cluster, { target, layer }: LocatedStore) {
  const around = await storeAround(cluster, utf8(target))
  if (around === undefined || (around.prefix === target && around.layer === layer)) return
  throw refusal(
    `${describeStore({ prefix: target, layer })} would be written into ${describeStore(around)}; ` +
      'choose another prefix with --to-prefix'
  )
}

const isAt = (key: Uint8Array, { prefix }: FoundStore): boolean => utf8Text(key) === prefix

/** Below a prefix that no store can have, the keys are plain keys. */
function wholeStore({ prefix, layer }: FoundStore, { from, to }: Selection): LocatedStore[] {
  if (!startsWith(utf8(prefix), from)) return []
  const target = utf8Text(concatBytes([to, utf8(prefix).subarray(from.length)]))
  if (target === undefined || target.includes('{')) return []
  return [{ layer, source: prefix, target, from: '', to: '', isExact: false }]
}

/** Returns nothing if the keys can be copied as they are. */
function partOfStore(
  { deletesOthers }: StoreContext,
  store: FoundStore,
  around: FoundStore | undefined,
  selection: Selection
): LocatedStore[] {
  const { prefix: source, layer } = store
  const [whole = '', wanted] = [utf8Text(selection.from), utf8Text(selection.to)]
  const rest = whole.slice(source.length)
  const beside = wanted?.endsWith(rest) ? wanted.slice(0, wanted.length - rest.length) : undefined
  const target = around?.prefix ?? (startsWith(selection.to, utf8(source)) ? source : beside)
  if (target === undefined || target.includes('{')) return []
  // A prefix such as `files/m` selects the same keys as `files/m/`.
  const [from = '', to = ''] = [rest, wanted?.slice(target.length) ?? ''].map((one) =>
    layer.sections.includes(`${one}/`) ? `${one}/` : one
  )
  const isOwned = (key: string): boolean =>
    layer.sections.some((section) => key.startsWith(section) || section.startsWith(key))
  const isImmutable = layer.immutable !== undefined && from.startsWith(layer.immutable)
  if (from === to && (!isOwned(from) || (isImmutable && !deletesOthers))) return []
  const isText = whole !== '' && wanted !== undefined
  if (isText && layer.canRestore(from, to)) {
    return [{ layer, source, target, from, to, isExact: false }]
  }
  throw refusal(
    `writing only the keys below ${quoteKey(selection.to)} would break ` +
      `${describeStore({ prefix: target, layer })}; ${layer.advice}`
  )
}
