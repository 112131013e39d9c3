import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { errorOf, failure } from '../../../src/base/protocol/errors.ts'
import { InputFiles } from '../../../src/cli/data-files/input-files.ts'
import type { KeyRecord } from '../../../src/cli/transfer/record.ts'
import { ImportedStores } from '../../../src/cli/transfer/stores.ts'
import type { Cluster } from '../../../src/layers/loading/stores/locate.ts'

const get = () => Promise.reject(errorOf(failure('forbidden', 'user w lacks the read permission')))
const writeOnly = { kv: { get }, call: {} } as unknown as Cluster

async function check(key: string, value = ''): Promise<void> {
  const record = { key: utf8(key), value: utf8(value) } as KeyRecord
  const stores = new ImportedStores()
  stores.add(record)
  await using files = new InputFiles(new AbortController().signal)
  await stores.check(writeOnly, files, ReadableStream.from([record]))
}

test.each([
  ['db/r/users/{users.3}1', ''],
  ['db/.layer', 'keymesh/files, format 1']
])('a caller who may not read is refused the key %s of a store', async (key, value) => {
  await expect(check(key, value)).rejects.toMatchObject({
    code: 'forbidden',
    message: expect.stringContaining('the store at "db/" also needs the read permission')
  })
})

test.each(['files/report', `doc/${'0'.repeat(32)}/1`, 'user/42/{v1.2}'])(
  'a caller who may not read can import the plain key %s',
  async (key) => {
    await expect(check(key)).resolves.toBeUndefined()
  }
)
