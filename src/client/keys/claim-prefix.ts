import { compareBytes, utf8 } from '../../base/protocol/bytes.ts'
import { invalid, KeyMeshError } from '../../base/protocol/errors.ts'
import { spanOfPrefix } from '../../base/protocol/reads/scan.ts'
import type { KeyMesh } from '../api/api.ts'
import type { CallOptions, Range } from '../api/key-api.ts'
import { bytes, describeValue } from '../codecs/codecs.ts'

/** Describes the keys that a layer (a library such as `keymesh/tables`) stores under its prefix. */
export interface LayerLayout {
  /** The layer's import path without `keymesh/`, such as `tables`. */
  readonly name: string
  /** The version of the layer's keys and values. A program refuses any other version. */
  readonly format: number
  /**
   * Each key of the layer starts with the layer's prefix, followed by one of these strings. None of
   * these strings may begin with another.
   */
  readonly sections: readonly string[]
}

/** The key below the prefix that names the layer and its format. */
export const MARKER = '.layer'

/** Stores with a longer prefix are not looked for in the cluster. */
export const PREFIX_LENGTH_MAX = 256

type Store = KeyMesh<Uint8Array>

/**
 * Reserves `prefix` for a layer, unless that is already done. Rejects with `invalid_argument` if
 * the prefix holds keys that the layer did not write, or lies within another reserved prefix.
 */
export async function claimPrefix<V>(
  kv: KeyMesh<V>,
  prefix: string,
  layout: LayerLayout,
  options: CallOptions = {}
): Promise<void> {
  if (await isClaimed(kv, prefix, layout, options)) return
  const root = kv.namespace('', { codec: bytes })
  await checkNotNested(root, prefix, options)
  const key = prefix + MARKER
  const { committed } = await root.txn(
    { if: [{ key, exists: false }], ops: [{ put: key, value: utf8(markerOf(layout)) }] },
    options
  )
  // Another process claimed the prefix first. `isClaimed` throws if that claim is for a different
  // layer.
  if (!committed) await isClaimed(kv, prefix, layout, options)
}

/** Like `claimPrefix`, but writes nothing. Resolves with false if the prefix holds no keys. */
export async function isClaimed<V>(
  kv: KeyMesh<V>,
  prefix: string,
  layout: LayerLayout,
  options: CallOptions = {}
): Promise<boolean> {
  checkPrefix(prefix)
  const store = kv.namespace(prefix, { codec: bytes })
  let marker = await readMarker(store, '', options)
  if (marker === undefined) {
    const key = await firstKey(store, {}, options)
    if (key === undefined) return false
    // Read the marker again: another process may just have claimed the prefix and written `key`.
    marker = await readMarker(store, '', options)
    if (marker === undefined) {
      // Check for nesting first, so that the error never advises removing a key of an enclosing
      // store.
      await checkNotNested(kv.namespace('', { codec: bytes }), prefix, options)
      throw key.endsWith(MARKER) ? innerStore(prefix, key) : foreignKey(prefix, key, layout)
    }
  }
  compareMarker(marker, prefix, layout)
  // Look for foreign keys in the ranges that the layer does not use. Scan one at a time: each scan
  // reads every partition, so parallel scans would overload a single-node cluster.
  for (const gap of gapsOf(layout)) {
    const key = await firstKey(store, gap, options)
    if (key !== undefined) throw foreignKey(prefix, key, layout)
  }
  return true
}

/** Rejects if another layer or format has claimed the prefix. Reads no key but the marker. */
export async function checkMarker<V>(
  kv: KeyMesh<V>,
  prefix: string,
  layout: LayerLayout,
  options: CallOptions
): Promise<void> {
  checkPrefix(prefix)
  const marker = await readMarker(kv.namespace(prefix, { codec: bytes }), '', options)
  if (marker !== undefined) compareMarker(marker, prefix, layout)
}

function compareMarker(marker: string, prefix: string, layout: LayerLayout): void {
  if (marker !== markerOf(layout)) {
    throw invalid(
      `the prefix ${JSON.stringify(prefix)} is marked as ${JSON.stringify(marker)}, but this ` +
        `program needs "${markerOf(layout)}"; choose another prefix`
    )
  }
}

/** Throws invalid_argument. */
export function checkPrefix(prefix: unknown): asserts prefix is string {
  if (typeof prefix !== 'string') {
    throw invalid(`the prefix must be a string, not ${describeValue(prefix)}`)
  }
  if (!prefix.isWellFormed()) throw invalid('the prefix is not valid Unicode text')
  if (prefix.includes('{')) {
    throw invalid(
      `the prefix ${JSON.stringify(prefix)} contains "{", which would change how its keys are ` +
        'spread over the partitions; choose a prefix without braces'
    )
  }
}

/**
 * Rejects if `prefix` lies within an already claimed prefix. The layer that owns the outer prefix
 * would find foreign keys there, and refuse to open.
 */
async function checkNotNested(root: Store, prefix: string, options: CallOptions): Promise<void> {
  const characters = [...prefix]
  while (characters.pop() !== undefined) {
    const outer = characters.join('')
    try {
      if ((await readMarker(root, outer, options)) === undefined) continue
    } catch (error) {
      // Skip the check if the caller lacks permission to read the shorter prefixes.
      if (error instanceof KeyMeshError && error.code === 'forbidden') return
      throw error
    }
    throw invalid(
      `the prefix ${JSON.stringify(prefix)} lies within ${JSON.stringify(outer)}, which ` +
        'another store uses; choose another prefix'
    )
  }
}

async function readMarker(
  store: Store,
  prefix: string,
  options: CallOptions
): Promise<string | undefined> {
  const value = await store.get(prefix + MARKER, { ...options, consistency: 'strong' })
  return value && new TextDecoder().decode(value.subarray(0, 100))
}

async function firstKey(
  store: Store,
  range: Range,
  options: CallOptions
): Promise<string | undefined> {
  const scan = store.scan({ ...range, ...options, consistency: 'strong', limit: 1, keysOnly: true })
  for await (const { key } of scan) return key
  return undefined
}

/** Returns the ranges in which the layer stores nothing. */
export function gapsOf({ sections }: LayerLayout): Range[] {
  const gaps: Range[] = []
  let start: Uint8Array = new Uint8Array(0)
  for (const section of [MARKER, ...sections].map(utf8).sort(compareBytes)) {
    gaps.push({ start, end: section })
    // UTF-8 never contains the byte 0xff, so the span has an end.
    start = spanOfPrefix(section).end as Uint8Array
  }
  return [...gaps, { start }]
}

export const markerOf = ({ name, format }: LayerLayout): string =>
  `keymesh/${name}, format ${format}`

/** The inverse of `markerOf`, for any format. Returns undefined for other text. */
export const layerNameOf = (marker: string): string | undefined =>
  /^keymesh\/([\w-]{1,64}), format \d+$/.exec(marker)?.[1]

/** The prefixes that a store around `key` can have, longest first. */
export function possiblePrefixes(key: Uint8Array): string[] {
  const [text = ''] = new TextDecoder().decode(key).split(/[{\ufffd]/, 1)
  const characters = [...text].slice(0, PREFIX_LENGTH_MAX)
  return [...characters.map((_, i) => characters.slice(0, characters.length - i).join('')), '']
}

export function foreignKey(prefix: string, key: string, { name }: LayerLayout): KeyMeshError {
  return invalid(
    `the prefix ${JSON.stringify(prefix)} holds the key ${JSON.stringify(prefix + key)}, which ` +
      `keymesh/${name} did not write; choose another prefix, or remove that key`
  )
}

function innerStore(prefix: string, markerKey: string): KeyMeshError {
  const inner = JSON.stringify(prefix + markerKey.slice(0, -MARKER.length))
  return invalid(
    `the prefix ${JSON.stringify(prefix)} contains the store at ${inner}; use exactly that ` +
      'prefix, or one outside it'
  )
}
