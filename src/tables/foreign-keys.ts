import type { CallOptions } from '../client/api.ts'
import { foreignKey } from '../client/claim-prefix.ts'
import { utf8 } from '../protocol/bytes.ts'
import { spanOfPrefix } from '../protocol/scan.ts'
import { DESCRIPTOR_CODEC, descriptorKey, LAYOUT, type Store } from './catalogue.ts'

/** Matches the part of a key that all rows of a table, or all keys of an index, have in common. */
const SHARED_PREFIX = /^(?:[rv]\/([^/]+)\/\{\1\.(?=\d+\})|i\/[^/]+\/\d+\/(?=[bu]?\{))/
const PAGE_KEYS = 32

/**
 * Rejects if a key in one of the sections of LAYOUT does not have the form of that section. It
 * skips the rest of each table and index after one page, so the time does not depend on their
 * sizes.
 */
export async function checkSections(
  store: Store,
  prefix: string,
  call: CallOptions
): Promise<void> {
  const options = { ...call, consistency: 'strong' } as const
  for await (const { key, value } of store.scan({ ...options, prefix: descriptorKey('') })) {
    if (!isDescriptor(value)) throw foreignKey(prefix, key, LAYOUT)
  }
  for (let skipped: string | undefined = descriptorKey(''); skipped !== undefined; ) {
    const start = spanOfPrefix(utf8(skipped)).end as Uint8Array
    skipped = undefined
    const page = store.scan({ ...options, start, limit: PAGE_KEYS, keysOnly: true })
    for await (const { key } of page) {
      skipped = SHARED_PREFIX.exec(key)?.[0]
      if (skipped === undefined) throw foreignKey(prefix, key, LAYOUT)
    }
  }
}

function isDescriptor(value: Uint8Array): boolean {
  try {
    const { key, tags, indexes } = DESCRIPTOR_CODEC.decode(value)
    return [key, tags, indexes].every(Array.isArray)
  } catch {
    return false
  }
}
