import { concatBytes, startsWith, utf8, utf8Text } from '../../../base/protocol/bytes.ts'
import type { KeyMesh } from '../../../client/api/api.ts'
import type { CallOptions } from '../../../client/api/key-api.ts'
import { ignoring } from '../../../client/calls/rejections.ts'
import {
  gapsOf,
  MARKER,
  PREFIX_LENGTH_MAX,
  possiblePrefixes
} from '../../../client/keys/claim-prefix.ts'
import { toByteString, toBytes } from '../../../client/redis/byte-string.ts'
import { refusal } from '../../moments/cluster.ts'
import { quoteKey, type Selection } from '../selection.ts'
import { type Layer, layerOf } from './layers.ts'
import type { StoreContext, StoreSelection } from './store-restore.ts'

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

/** What is not in the way of a new store, because it is restored or deleted along with it. */
interface Exceptions {
  /** Is given the prefix of a store around the new one. */
  readonly mayEnclose?: (prefix: string) => boolean
  /** Is given a foreign key within the new store, without the prefix. True allows all. */
  readonly mayHold?: true | ((key: Uint8Array) => Promise<boolean>)
}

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
  const marker = await kv.get(prefix + MARKER, call).catch(ignoring('forbidden'))
  return layerOf(marker && utf8Text(marker))
}

/** Returns the innermost store of the cluster whose prefix `key` begins with. */
export async function storeAround(
  cluster: Cluster,
  key: Uint8Array
): Promise<FoundStore | undefined> {
  for (const prefix of possiblePrefixes(key)) {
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
  const isDeleted = (prefix: string) => context.deletesOthers && startsWith(utf8(prefix), to)
  for (const store of whole) {
    const isSaved = async (key: Uint8Array): Promise<boolean> =>
      (await context.backup.get(concatBytes([utf8(store.source), key]))) !== undefined
    await checkTarget(context, store, {
      mayEnclose: (prefix) => isDeleted(prefix) || whole.some(({ target }) => target === prefix),
      mayHold: context.deletesOthers || isSaved
    })
  }
  const around = await storeAround(context, to)
  if (whole.some(({ target }) => target === around?.prefix)) return whole
  const [innermost] = saved
    .filter(({ prefix }) => startsWith(from, utf8(prefix)))
    .sort((a, b) => b.prefix.length - a.prefix.length)
  const source = innermost ?? (await storeAround(context, from))
  if (source === undefined || isAt(from, source) || whole.length > 0) {
    if (around === undefined || (context.deletesOthers && isAt(to, around))) return whole
    throw refusal(`the keys would be written into ${describeStore(around)}; choose another prefix`)
  }
  const part = partOfStore(context, source, around, selection)
  for (const store of part) await checkTarget(context, store)
  return part
}

/** Rejects if the store does not exist yet, and another store or other keys are in its way. */
export async function checkTarget(
  cluster: Cluster,
  { target, layer }: LocatedStore,
  { mayEnclose, mayHold }: Exceptions = {}
): Promise<void> {
  const around = await storeAround(cluster, utf8(target))
  if (around?.prefix === target && around.layer === layer) return
  const name = describeStore({ prefix: target, layer })
  const advice = 'choose another prefix with --to-prefix'
  if (around !== undefined && (around.prefix === target || !mayEnclose?.(around.prefix))) {
    throw refusal(`${name} would be written into ${describeStore(around)}; ${advice}`)
  }
  if (mayHold === true) return
  for (const gap of gapsOf(layer.layout)) {
    const keys = cluster.kv.namespace(target).scan({ ...gap, keysOnly: true, ...cluster.call })
    for await (const { keyBytes } of keys) {
      if (await mayHold?.(keyBytes)) continue
      const key = quoteKey(concatBytes([utf8(target), keyBytes]))
      throw refusal(
        `${name} could not be opened, because the key ${key} does not belong to it; ${advice}`
      )
    }
  }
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
