import assert from 'node:assert/strict'
import { Buffer } from 'node:buffer'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { bytes } from '../../../src/client/codecs/codecs.ts'
import { encodeTuple } from '../../../src/client/codecs/tuple.ts'
import { type Descriptor, type Index, readCatalogue } from '../../../src/layers/tables/catalogue.ts'
import { ROW_CODEC, type Row } from '../../../src/layers/tables/row.ts'

type Keys = readonly (readonly [key: string, value: Uint8Array])[]

const latin1 = (data: Uint8Array): string => Buffer.from(data).toString('latin1')
const tuple = (row: Row, columns: readonly string[]): string =>
  latin1(encodeTuple(columns.map((column) => row[column])) as Uint8Array)

/**
 * Recomputes all indexes from the rows, and compares them with the stored keys. An index that is
 * being built may lack keys, but may have no others. Nobody may write meanwhile.
 */
export async function recount(kv: KeyMesh, prefix = 'tables/'): Promise<void> {
  const store = kv.namespace(prefix, { codec: bytes })
  const keys: [string, Uint8Array][] = []
  for await (const { keyBytes, value } of store.scan()) keys.push([latin1(keyBytes), value])
  for (const [name, descriptor] of await readCatalogue(store, {})) {
    const indexKeys = below(keys, `i/${name}/`)
    const ids = descriptor.indexes.map(({ id }) => id)
    const strays = indexKeys.filter(([key]) => !ids.includes(Number.parseInt(key, 10)))
    assert.deepEqual(strays, [], `${name} has keys of a dropped index`)
    for (const index of descriptor.indexes.filter(({ state }) => state !== 'dropping')) {
      const expected = expectedKeys(below(keys, `r/${name}/`), descriptor, index)
      const actual = below(indexKeys, `${index.id}/`)
        .filter(([key]) => !key.startsWith('b'))
        .map(([key, value]) => `${key.replace(/^u\{[^}]*\}/, 'u')}=${latin1(value)}`)
      const extra = actual.filter((key) => !expected.delete(key))
      const missing = index.state === 'ready' ? [...expected] : []
      const where = `${name}.${index.name}`
      assert.deepEqual({ where, missing, extra }, { where, missing: [], extra: [] })
    }
  }
}

function expectedKeys(rows: Keys, { key }: Descriptor, { on, unique }: Index): Set<string> {
  const expected = new Set<string>()
  for (const [rowKey, value] of rows) {
    const row = ROW_CODEC.decode(value)
    const tag = rowKey.slice(0, rowKey.indexOf('}') + 1)
    assert.equal(rowKey, tag + tuple(row, key))
    expected.add(`${tag}${tuple(row, [...on, ...key])}=`)
    const isComplete = on.every((column) => row[column] !== undefined && row[column] !== null)
    if (unique && isComplete) expected.add(`u${tuple(row, on)}=${tuple(row, key)}`)
  }
  return expected
}

function below(keys: Keys, prefix: string): Keys {
  return keys.flatMap(([key, value]) =>
    key.startsWith(prefix) ? [[key.slice(prefix.length), value] as const] : []
  )
}
