import { expect, test } from 'vitest'
import { errorOf, failure } from '../../../../src/base/protocol/errors.ts'
import { describeExistingKeys } from '../../../../src/cli/keys/existing-keys.ts'

/** The scan finds two keys, and then fails with `code`, if there is one. */
function describeKeys(code?: 'unavailable' | 'timeout'): Promise<string | undefined> {
  async function* scan() {
    yield* [{ key: 'a' }, { key: 'b' }]
    if (code !== undefined) await Promise.reject(errorOf(failure(code, 'the scan failed')))
  }
  return describeExistingKeys({ scan } as never, new Uint8Array(0), new AbortController().signal)
}

test('counts the keys for the question before a restore', async () => {
  expect(await describeKeys()).toBe('2 keys')
})

test('the question is still asked if a key in quarantine fails the scan', async () => {
  expect(await describeKeys('unavailable')).toBe('an unknown number of keys')
})

test('any other failure of the scan is reported', async () => {
  await expect(describeKeys('timeout')).rejects.toThrow('the scan failed')
})
